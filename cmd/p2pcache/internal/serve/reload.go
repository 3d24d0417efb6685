package serve

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"os"
	"slices"
	"time"

	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/config"
	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/mistake"
	"github.com/p2pcache/p2pcache/internal/certfile"
	"github.com/p2pcache/p2pcache/internal/setting"
	"github.com/p2pcache/p2pcache/node"
)

// ReloadTimeout limits how long a reload waits for its files.
const ReloadTimeout = time.Minute

var errReloadTimeout = fmt.Errorf("timed out after %v reading the configuration or a file that it names; "+
	"check for a named pipe or an unresponsive file system", ReloadTimeout)

// changes records what a reload has done with the settings that differ from those in use.
type changes struct {
	done  []string // the names of those that it has applied
	later []string // the names of those that need a restart
	errs  []error
}

// fail records that a part of the reload has failed. As a mistake, its text has no passwords of
// URLs.
func (c *changes) fail(what string, err error) {
	c.errs = append(c.errs, mistake.Errorf("%s: %w", what, err))
}

// reloadResult is the outcome of a reload.
type reloadResult struct {
	changes
	applied bool     // false if the whole configuration was rejected
	texts   []string // the texts of errs, without secrets
}

func (r reloadResult) reply() ReloadReply {
	return ReloadReply{Reloaded: r.done, NeedsRestart: r.later, Errors: r.texts}
}

// reload reads the settings again and applies those that can change while the node runs. If they
// are invalid, all stay as they are. It reports the outcome to the log, the problems and systemd.
func (s *server) reload() reloadResult {
	s.notify(reloadingNow(), "reloading the configuration")
	ctx, cancel := context.WithTimeoutCause(s.stop.ctx, ReloadTimeout, errReloadTimeout)
	defer cancel()

	var r reloadResult
	fresh, err := s.readFiles(ctx)
	if err == nil {
		err = s.checkGroups(fresh.plan.Groups)
	}
	if err == nil {
		r.changes = s.apply(ctx, fresh)
		r.applied = true
		err = errors.Join(r.errs...)
	}
	r.texts = fresh.plan.HideSecrets(mistake.Texts(err), s.plan)
	if !errors.Is(err, errStopped) {
		s.report(r)
	}
	return r
}

// loadedConfig is what a reload has read.
type loadedConfig struct {
	plan       config.Plan
	tlsContent [sha256.Size]byte
}

// readFiles reads and validates the settings. With an error, it returns as much as it has read.
func (s *server) readFiles(ctx context.Context) (loadedConfig, error) {
	return interruptible(ctx, 0, func() (loadedConfig, error) {
		settings, err := config.Read(s.args)
		if err != nil {
			return loadedConfig{plan: config.Plan{Settings: settings}}, err
		}
		p, err := settings.Plan(s.log)
		if err != nil {
			return loadedConfig{plan: p}, err
		}
		return loadedConfig{p, contentOf(p.TLSFiles)}, nil
	})
}

// report logs last, so that the problems are up to date when the log line appears.
func (s *server) report(r reloadResult) {
	if len(r.later) > 0 {
		s.problems.set(restartProblem(s.plan.ConfigFile, r.later))
	} else if r.applied {
		s.problems.clear(problemRestartRequired)
	}
	if len(r.texts) == 0 {
		s.problems.clear(node.ProblemReloadFailed)
		s.notify(stateReady, statusReady)
		s.log.Info().Strs("reloaded", r.done).Strs("needs_restart", r.later).Msg("configuration reloaded")
		return
	}
	problem := reloadProblem(s.plan.ConfigFile, r)
	s.problems.set(problem)
	s.notify(stateReady, problem.Message)
	line := s.log.Error().Strs("problems", r.texts)
	if r.applied {
		line.Strs("reloaded", r.done).Strs("needs_restart", r.later).Msg("configuration reloaded with errors; some changes were not applied")
	} else {
		line.Msg("configuration reload failed; keeping the previous configuration")
	}
}

// apply applies the changes in a valid configuration.
func (s *server) apply(ctx context.Context, fresh loadedConfig) (c changes) {
	p := fresh.plan
	if p.LogLevel != s.plan.LogLevel {
		s.logs.level.set(p.LogLevel)
		s.plan.LogLevel = p.LogLevel
		c.done = append(c.done, "log-level")
	}
	switch changed, err := s.applyMinMembers(p.MinMembers); {
	case err != nil:
		c.fail("failed to reload min-members", err)
		c.later = append(c.later, "min-members")
	case changed:
		c.done = append(c.done, "min-members")
	}
	switch changed, err := s.applyCertificates(ctx, fresh); {
	case err != nil:
		c.fail("failed to reload the TLS certificates", err)
	case changed:
		c.done = append(c.done, "certificate")
	}
	s.applyGroups(ctx, p.Groups, &c)
	switch changed, err := s.applySecrets(p.Secrets); {
	case err != nil:
		c.fail("failed to reload the cluster secret", err)
		c.later = append(c.later, "secret")
	case changed:
		c.done = append(c.done, "secret")
	}
	switch changed, err := s.applyTokens(p.Tokens); {
	case err != nil:
		c.fail("failed to reload the client tokens", err)
		c.later = append(c.later, "client-token-file")
	case changed:
		p.WarnAboutSecrets(s.log)
		c.done = append(c.done, "client-token")
	}
	c.later = append(c.later, s.changedSettings(p.Settings)...)

	s.settings.Store(new(p.AfterReload(*s.settings.Load(), s.plan.Groups, c.later)))
	s.originCerts.setGroups(s.plan.Groups)
	return c
}

// applyMinMembers changes the quorum. The node checks it against the settings in use, such as
// max-members, which may differ from those in the file.
func (s *server) applyMinMembers(count int) (changed bool, err error) {
	if count == s.plan.MinMembers {
		return false, nil
	}
	if err := s.node.SetMinMembers(count); err != nil {
		return false, err
	}
	s.plan.MinMembers = count
	return true, nil
}

// applyCertificates has the node read its TLS files, unless their names have changed.
func (s *server) applyCertificates(ctx context.Context, fresh loadedConfig) (changed bool, err error) {
	if fresh.plan.TLSFiles != s.plan.TLSFiles {
		return false, nil
	}
	_, err = interruptible(ctx, 0, func() (struct{}, error) { return struct{}{}, s.node.ReloadTLS() })
	if err != nil {
		return false, err
	}
	changed = fresh.tlsContent != s.tlsContent
	s.tlsContent = fresh.tlsContent
	return changed, nil
}

// contentOf returns a hash of what the TLS files hold, which tells whether they have changed.
func contentOf(files node.TLSFiles) (sum [sha256.Size]byte) {
	h := sha256.New()
	for _, name := range []string{files.Cert, files.Key, files.CA} {
		if info, err := os.Stat(name); err == nil && !info.Mode().IsRegular() {
			continue // a pipe can be read only once
		}
		data, err := certfile.ReadPEM(name)
		fmt.Fprintln(h, len(data), err != nil)
		h.Write(data)
	}
	return [sha256.Size]byte(h.Sum(nil))
}

// applySecrets replaces the secrets of the node and its pages.
func (s *server) applySecrets(fresh setting.Secrets) (changed bool, err error) {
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
		return false, errors.New("removing the last client token requires a restart")
	}
	if err := s.node.SetClientTokens(fresh[0], fresh[1:]...); err != nil {
		return false, err
	}
	for _, server := range s.memcached {
		server.SetTokens(fresh)
	}
	s.plan.Tokens = fresh
	return true, nil
}

// comparedSeparately lists settings that apply compares in another way, and those that cannot
// change.
var comparedSeparately = [...]string{
	config.GroupKey, config.OriginKey, "log-level", "min-members", "secret-file", "client-token-file", config.FileFlag,
}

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
