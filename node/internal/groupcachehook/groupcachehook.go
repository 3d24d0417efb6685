// Package groupcachehook lets package groupcache tell a node about its HTTP pool.
package groupcachehook

// Setting is embedded in node.Config. It has no exported name, so it adds nothing to that API.
type Setting struct {
	hosts       func() []string
	checkCopies func() error
}

func (s *Setting) poolSetting() *Setting { return s }

// Config is a *node.Config.
type Config interface{ poolSetting() *Setting }

// Use makes a node that of a pool. Without a secret, such a node takes writes only from its
// members, and from clients with the token. hosts returns the IP addresses or names of the pool's
// peers, which count as members.
func Use(c Config, hosts func() []string) { c.poolSetting().hosts = hosts }

// UseCopiesCheck sets the function that CheckCopies calls, on any goroutine.
func UseCopiesCheck(c Config, check func() error) { c.poolSetting().checkCopies = check }

// CheckCopies returns an error if the node's pool may have copies that no write reaches.
func CheckCopies(c Config) error {
	if check := c.poolSetting().checkCopies; check != nil {
		return check()
	}
	return nil
}

// Hosts returns the function that Use has got, or nil if the node has no pool.
func Hosts(c Config) func() []string { return c.poolSetting().hosts }
