//go:build linux

package scenario

import (
	"slices"
	"strings"
	"time"
)

const (
	// firstRelease is the commit of the only release that lacks memcached's protocol. Other nodes
	// refuse its writes while a node of this release is a member.
	firstRelease = "dce5e7b"

	// firstReleasePeek is how long its nodes search other nodes for a value without an origin. They
	// report "not found" if the others are slower, or if the value is being replaced.
	firstReleasePeek = 250 * time.Millisecond

	// secondRelease is the commit of the only release that has another cas number for a value
	// after a touch, even if a later release has made the touch.
	secondRelease = "1f4231c"
)

// Release is an earlier release of the node.
type Release struct {
	Commit string
	Binary string
}

// name returns the abbreviated commit.
func (r Release) name() string { return r.Commit[:min(len(r.Commit), len(firstRelease))] }

func (r Release) isFirst() bool { return strings.HasPrefix(r.Commit, firstRelease) }

func (r Release) touchChangesCAS() bool { return strings.HasPrefix(r.Commit, secondRelease) }

func (r Release) hasSnapshots() bool {
	return !r.isFirst() && !strings.HasPrefix(r.Commit, secondRelease)
}

// encrypts reports whether the release can share a secret with this tree's nodes.
func (r Release) encrypts() bool {
	return !slices.Contains([]string{firstRelease, secondRelease, "465fd8f", "21ef5e2", "b7f46a9"}, r.name())
}

// ForReleases returns the scenarios, and those that need a release once for each release that has
// what they use.
func ForReleases(scenarios []Scenario, releases []Release) (all []Scenario) {
	for _, s := range scenarios {
		if !s.Released {
			all = append(all, s)
			continue
		}
		for _, release := range releases {
			if s.snapshots && !release.hasSnapshots() {
				continue
			}
			one := s
			one.release, one.memcached = release, s.memcached && !release.isFirst()
			one.secret = s.secret && release.encrypts()
			all = append(all, one)
		}
	}
	return all
}

// upgrade sends no commands of memcached's binary protocol, because earlier releases lack them.
func upgrade(r *Run) error {
	release := r.scenario.release
	var excused time.Duration // only while nodes of the release run
	if release.isFirst() {
		excused = firstReleasePeek
	}
	lost := 0
	for _, step := range []struct{ what, binary string }{
		{"this tree replaces release " + release.name(), r.Binary},
		{"release " + release.name() + " replaces this tree", release.Binary},
	} {
		r.fault("%s", step.what)
		for _, n := range r.cluster.Nodes() {
			n.Binary = step.binary
		}
		r.noOrigin.ExcuseNotFound(excused)
		r.noOrigin.ExcuseNewCASOnTouch(release.touchChangesCAS())
		if err := r.restartEach(); err != nil {
			return err
		}
		if step.binary == r.Binary {
			r.noOrigin.ExcuseNotFound(0)
			r.noOrigin.ExcuseNewCASOnTouch(false)
		}
		r.runLoad()
		lost += r.lost()
	}
	r.none("values lost", lost)
	r.none("writes rejected", r.refused())
	return nil
}
