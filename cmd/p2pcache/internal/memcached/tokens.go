package memcached

import (
	"slices"

	"github.com/p2pcache/p2pcache/internal/access"
)

// SetTokens replaces Config.Tokens. It closes the connections that depend on a removed token,
// because a client may keep one open without a limit.
func (s *Server) SetTokens(tokens access.Tokens) {
	s.tokens.Store(&tokens)
	s.mu.Lock()
	defer s.mu.Unlock()
	for c := range s.conns {
		c.endIfTokenRemoved()
	}
}

func (s *Server) hasLogin() bool { return len(*s.tokens.Load()) > 0 }

// maxLogin returns the length of the longest message with names and a token, in bytes.
func (s *Server) maxLogin() int {
	longest := 0
	for _, token := range *s.tokens.Load() {
		longest = max(longest, len(token))
	}
	return maxNames + longest
}

// tryPassword reports whether a password is a token, and lets the client in if so.
func (c *conn) tryPassword(password []byte) bool {
	token := c.server.tokens.Load().Match(string(password))
	if token == "" {
		return false
	}
	needsToken := c.authTimer != nil
	if needsToken {
		c.token.Store(&token)
		c.endIfTokenRemoved() // SetTokens may have looked at the connection just before
	}
	c.allow()
	return true
}

// endIfTokenRemoved closes the connection if it depends on a token that is not valid now. Any
// goroutine may call it.
func (c *conn) endIfTokenRemoved() {
	token := c.token.Load()
	if token != nil && !slices.Contains(*c.server.tokens.Load(), *token) {
		c.abort()
	}
}
