package config

import (
	"net"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// addressList is the value of --memcached: TCP addresses and paths of sockets. Like a textList, it
// may be given more than once, or as a list in one text.
type addressList struct{ to *[]string }

// listItem matches a text between the separators of setting.SplitList.
var listItem = regexp.MustCompile(`[^,;\s]+`)

// splitAddresses is like setting.SplitList, but a path may contain the separators. It ends only
// where another path or a HOST:PORT begins.
func splitAddresses(text string) (addrs []string) {
	begin := 0 // of the last address
	for _, at := range listItem.FindAllStringIndex(text, -1) {
		item := text[at[0]:at[1]]
		inPath := len(addrs) > 0 && IsSocketPath(addrs[len(addrs)-1])
		if inPath && !IsSocketPath(item) && !hasPort(item) {
			addrs[len(addrs)-1] = text[begin:at[1]]
			continue
		}
		begin = at[0]
		addrs = append(addrs, item)
	}
	return addrs
}

func hasPort(addr string) bool {
	_, port, err := net.SplitHostPort(addr)
	if err != nil {
		return false
	}
	_, err = strconv.Atoi(port)
	return err == nil
}

// Set adds the addresses in text. An empty text removes all, so that a later flag can turn the
// protocol off.
func (l addressList) Set(text string) error {
	if strings.TrimSpace(text) == "" {
		*l.to = nil
	}
	l.add(splitAddresses(text))
	return nil
}

// Append adds one address.
func (l addressList) Append(addr string) error {
	l.add([]string{addr})
	return nil
}

// Replace replaces all addresses.
func (l addressList) Replace(addrs []string) error {
	*l.to = nil
	l.add(addrs)
	return nil
}

// add leaves out empty addresses and duplicates. Port 0 is another port each time.
func (l addressList) add(addrs []string) {
	for _, addr := range addrs {
		addr = strings.TrimSpace(addr)
		isDuplicate := slices.Contains(*l.to, addr) && !strings.HasSuffix(addr, ":0")
		if addr != "" && !isDuplicate {
			*l.to = append(*l.to, addr)
		}
	}
}

// GetSlice returns the addresses.
func (l addressList) GetSlice() []string { return *l.to }

// String returns the addresses, separated by commas.
func (l addressList) String() string { return strings.Join(*l.to, ",") }

// Type returns the name of the argument in help texts.
func (l addressList) Type() string { return "strings" }
