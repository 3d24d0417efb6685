package serve

import (
	"bytes"
	"crypto/sha256"
	"errors"
	"fmt"
	"os"
	"slices"

	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/config"
	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/mistake"
	"github.com/p2pcache/p2pcache/node"
)

// reload reads the settings again and applies those that can change while the node runs. If there
// is any error, all settings stay as they are.
func (s *server) reload() {
	fresh, err := config.Read(s.args)
	var p config.Plan
	if err == nil {
		p, err = fresh.Plan(s.log)
	}
	if err == nil {
		err = s.checkGroups(p.Groups)
	}
	if err != nil {
		s.log.Error().Strs("problems", mistake.Texts(err)).Msg("not reloaded: all stays as it was")
		return
	}
	done, later := s.apply(p)
	s.settings.Store(new(p.AfterReload(*s.settings.Load(), s.plan.Groups, later)))
	s.warnAboutMemory()
	s.originCerts.setGroups(s.plan.Groups)
	s.log.Info().Strs("reloaded", done).Strs("needs_restart", later).Msg("settings read again")
}

// apply applies the changes in p. It returns the names of the settings that it changed, and of
// those that need a restart.
func (s *server) apply(p config.Plan) (done, later []string) {
	if p.LogLevel != s.plan.LogLevel {
		s.level.set(p.LogLevel)
		s.plan.LogLevel = p.LogLevel
		done = append(done, "log-level")
	}
	switch changed, err := s.applyCertificates(p.TLSFiles); {
	case err != nil:
		s.log.Error().Err(err).Msg("cannot use the TLS files")
	case changed:
		done = append(done, "certificate")
	}
	changed, stuck := s.applyGroups(p.Groups)
	done, later = append(done, changed...), append(later, stuck...)
	switch changed, err := s.applySecrets(p.Secrets); {
	case err != nil:
		s.log.Error().Err(err).Msg("the secrets stay as they were")
		later = append(later, "secret")
	case changed:
		done = append(done, "secret")
	}
	switch changed, err := s.applyTokens(p.Tokens); {
	case err != nil:
		s.log.Error().Err(err).Msg("the client tokens stay as they were")
		later = append(later, "client-token-file")
	case changed:
		p.WarnAboutSecrets(s.log)
		done = append(done, "client-token")
	}
	return done, append(later, s.changedSettings(p.Settings)...)
}

// applyCertificates has the node read its TLS files, unless their names have changed.
func (s *server) applyCertificates(fresh node.TLSFiles) (changed bool, err error) {
	if fresh != s.plan.TLSFiles {
		return false, nil
	}
	content := contentOf(fresh)
	if err := s.node.ReloadTLS(); err != nil {
		return false, err
	}
	changed = content != s.tlsContent
	s.tlsContent = content
	return changed, nil
}

// contentOf returns a hash of what the TLS files hold, which tells whether they have changed.
func contentOf(files node.TLSFiles) (sum [sha256.Size]byte) {
	h := sha256.New()
	for _, name := range []string{files.Cert, files.Key, files.CA} {
		data, err := os.ReadFile(name)
		fmt.Fprintln(h, len(data), err != nil)
		h.Write(data)
	}
	return [sha256.Size]byte(h.Sum(nil))
}

// applySecrets replaces the secrets of the node and its pages.
func (s *server) applySecrets(fresh config.Secrets) (changed bool, err error) {
	if slices.EqualFunc(fresh.All, s.plan.Secrets.All, bytes.Equal) {
		return false, nil
	}
	if err := s.node.SetSecrets(fresh.Current(), fresh.Others()...); err != nil {
		return false, err
	}
	s.plan.Secrets = fresh
	return true, s.keys.Set(fresh.All...)
}

// applyTokens replaces the tokens of clients, in all protocols.
func (s *server) applyTokens(fresh []string) (changed bool, err error) {
	if slices.Equal(fresh, s.plan.Tokens) {
		return false, nil
	}
	if len(fresh) == 0 {
		return false, errors.New("a running node cannot lose its last token")
	}
	if err := s.node.SetClientTokens(fresh[0], fresh[1:]...); err != nil {
		return false, err
	}
	if s.memcached != nil {
		s.memcached.SetTokens(fresh)
	}
	s.plan.Tokens = fresh
	return true, nil
}

// comparedSeparately lists settings that apply compares in another way, and those that cannot
// change.
var comparedSeparately = [...]string{config.GroupKey, config.OriginKey, "log-level", "secret-file", "client-token-file", config.FileFlag}

// changedSettings returns the names of all other settings that have changed since the start.
func (s *server) changedSettings(fresh config.Settings) (names []string) {
	for name, text := range fresh.Values {
		if s.plan.Values[name] != text && !slices.Contains(comparedSeparately[:], name) {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return names
}
