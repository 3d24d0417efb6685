//go:build unix

package pgmemo_test

import (
	"errors"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/internal/pgtest"
	"github.com/p2pcache/p2pcache/internal/testenv"
	"github.com/p2pcache/p2pcache/node/pgmemo/internal/dbtest"
)

// releaseSuite has what the scenarios with a release share.
type releaseSuite struct {
	server       *pgtest.Server
	old, current memberProgram
}

// pollOnlyInSync keeps the polls of one release from making up for a faulty Sync of the other.
const pollOnlyInSync = time.Hour

func TestMembersOfEachReleaseAndOfThisTreeShareADatabase(t *testing.T) {
	releases := testenv.Releases(t, firstWithPgmemo)
	t.Parallel()
	const main = "testdata/member/main.go"
	current := memberProgram{name: "this tree", path: dbtest.Build(t, main, "../.."), hasRevision2: true}
	for _, release := range releases {
		t.Run(release.String(), func(t *testing.T) {
			old := memberProgram{
				name:         release.String(),
				path:         dbtest.Build(t, main, release.Source(t)),
				hasRevision2: release >= firstWithRevision2,
			}
			s := releaseSuite{server: startServer(t), old: old, current: current}
			for name, scenario := range s.scenarios() {
				t.Run(name, func(t *testing.T) {
					t.Parallel()
					scenario(t)
				})
			}
		})
	}
}

func (s releaseSuite) scenarios() map[string]func(*testing.T) {
	scenarios := map[string]func(*testing.T){
		"upgrade and rollback":                 func(t *testing.T) { s.upgradeAndRollBack(t, 0) },
		"upgrade and rollback with Sync alone": func(t *testing.T) { s.upgradeAndRollBack(t, pollOnlyInSync) },
		"an old member comes and goes":         s.oldMemberComesAndGoes,
		"an old member needs no old schema":    s.oldMemberNeedsNoOldSchema,
		"old values from a handoff":            s.oldValuesFromAHandoff,
		"old values from a snapshot":           s.oldValuesFromASnapshot,
		"a snapshot without a cursor":          s.snapshotWithoutACursor,
		"a write while the cluster is stopped": s.writeWhileStopped,
		"DDL while the cluster is stopped":     s.ddlWhileStopped,
	}
	scenarios = testenv.Only(scenarios, "upgrade and rollback", "old values from a snapshot")
	if !s.old.hasRevision2 {
		scenarios["precision returns after an old member"] = s.precisionReturns
		scenarios["Follow upgrades the schema"] = s.followUpgradesTheSchema
		scenarios["Follow names the remedy if it may not"] = s.followNamesTheRemedy
	}
	return scenarios
}

func (s releaseSuite) upgradeAndRollBack(t *testing.T, poll time.Duration) {
	d := newDeployment(t, s.server, poll)
	d.start(s.old, s.old, s.old)
	d.writeInBackground()
	d.wantFreshAndCached()
	for _, program := range []memberProgram{s.current, s.old} {
		for i := range 3 {
			t.Logf("a member of %s replaces member %d", program.name, i)
			d.disturb(d.members[1:], func() {
				d.stop(d.members[0])
				d.start(program)
			})
			d.wantFreshAndCached()
		}
	}
}

// The old member leaves its functions and triggers behind, and no later start replaces them.
func (s releaseSuite) oldMemberComesAndGoes(t *testing.T) {
	d := newDeployment(t, s.server, pollOnlyInSync)
	d.start(s.current, s.current)
	d.writeInBackground()
	d.wantFreshAndCached()

	d.disturb(d.members, func() { d.start(s.old) })
	d.wantFreshAndCached()
	d.disturb(d.members[:2], func() { d.stop(d.members[2]) })
	d.wantFreshAndCached()

	d.install(d.members[0]) // the partitioned table is cached again
	d.wantFreshAndCached()
}

func (s releaseSuite) oldMemberNeedsNoOldSchema(t *testing.T) {
	d := newDeployment(t, s.server, pollOnlyInSync)
	current, old := d.launch(s.current), d.launch(s.old)
	d.install(current)
	d.tell(old, "follow")
	d.tell(current, "follow")
	d.writeInBackground()
	d.wantFreshAndCached()
}

// The polls of an old member know no shapes, but its Sync must invalidate values that have some.
func (s releaseSuite) precisionReturns(t *testing.T) {
	d := newDeployment(t, s.server, pollOnlyInSync)
	d.watches = "SELECT p2pcache.watch('plain')"
	d.start(s.current, s.current)
	d.exec(t, "ALTER TABLE plain ADD unused int")
	wantNoLoadAfterAnUpdate := func() {
		t.Helper()
		d.awaitHandoff()
		d.wantFresh(d.members[0], "plain")
		d.takeLoads()
		d.exec(t, "UPDATE plain SET unused = coalesce(unused, 0) + 1")
		d.wantFresh(d.members[0], "plain")
		if keys := d.takeLoads(); len(keys) > 0 {
			t.Fatalf("an unused column has invalidated %s", keys)
		}
	}
	wantNoLoadAfterAnUpdate()

	d.start(s.old)
	old := d.members[2]
	for range 2 {
		check(t, d.sums.write(firstForegroundID))
		d.wantFresh(old, "plain")
	}
	d.stop(old)
	d.install(d.members[0])
	d.exec(t, "GRANT SELECT ON plain TO PUBLIC") // the reset drops the values of the old member
	wantNoLoadAfterAnUpdate()
}

// loadWithOldMembers returns a deployment whose values were all loaded by the release. It does not
// watch the partitioned table, because a change of its triggers would invalidate them.
func (s releaseSuite) loadWithOldMembers(t *testing.T, size int, flags ...string) *deployment {
	d := newDeployment(t, s.server, pollOnlyInSync)
	d.watches = "SELECT p2pcache.watch('plain')"
	d.flags = append(d.flags, flags...)
	d.start(slices.Repeat([]memberProgram{s.old}, size)...)
	d.awaitHandoff()
	d.wantFresh(d.members[0], "plain", "shifted")
	return d
}

func (s releaseSuite) oldValuesFromAHandoff(t *testing.T) {
	d := s.loadWithOldMembers(t, 2)
	for range 2 {
		d.start(s.current)
		d.awaitHandoff()
		d.stop(d.members[0])
		d.awaitHandoff()
	}
	d.wantOldValuesKeptUntilChanged()
}

// saveOldValues returns a deployment without members. Its next member restores the release's
// values. The DB stays open, so that the snapshot has its cursor and no reset drops the values.
func (s releaseSuite) saveOldValues(t *testing.T) *deployment {
	d := s.loadWithOldMembers(t, 1, "-snapshots", t.TempDir())
	d.leave(d.members[0])
	return d
}

func (s releaseSuite) oldValuesFromASnapshot(t *testing.T) {
	d := s.saveOldValues(t)
	d.start(s.current)
	d.wantOldValuesKeptUntilChanged()
}

// A DB that is closed first takes its cursor out of the snapshot.
func (s releaseSuite) snapshotWithoutACursor(t *testing.T) {
	d := s.loadWithOldMembers(t, 1, "-snapshots", t.TempDir())
	d.stop(d.members[0])
	check(t, d.sums.write(firstForegroundID))
	d.start(s.current)
	d.wantFresh(d.members[0], "plain", "shifted")
}

func (s releaseSuite) writeWhileStopped(t *testing.T) {
	d := s.saveOldValues(t)
	check(t, d.sums.write(firstForegroundID))
	d.start(s.current)
	d.wantFresh(d.members[0], "plain", "shifted")
	d.wantOnlyWrittenRowsLoaded()
}

func (s releaseSuite) ddlWhileStopped(t *testing.T) {
	d := s.saveOldValues(t)
	check(t, d.sums.replaceView())
	d.start(s.current)
	d.wantFresh(d.members[0], "shifted")
}

func (s releaseSuite) followUpgradesTheSchema(t *testing.T) {
	d := newDeployment(t, s.server, pollOnlyInSync)
	d.start(s.old, s.old)
	d.wantFresh(d.members[0], growingRelations...)

	d.tell(d.launch(s.current), "follow")
	if got := d.ask(t, "SELECT p2pcache.version(), p2pcache.revision()"); got != "1,3" {
		t.Errorf("the version and the revision are %s, want 1,3", got)
	}
	d.installer = s.current
	d.wantFreshAndCached()
}

func (s releaseSuite) followNamesTheRemedy(t *testing.T) {
	d := newDeployment(t, s.server, pollOnlyInSync)
	d.start(s.old, s.old)
	d.execAs(t, "postgres", `CREATE ROLE reader LOGIN;
		GRANT USAGE ON SCHEMA p2pcache TO reader;
		GRANT SELECT ON plain, parts, shifted TO reader`)

	d.role = "reader"
	reader := d.launch(s.current)
	if _, err := reader.ask("follow"); err == nil || !strings.Contains(err.Error(), "pgmemo.Schema") {
		t.Fatalf("got %v, want an error that names pgmemo.Schema", err)
	}
	check(t, d.sums.syncAndCompare(d.members[0], d.members[:2], growingRelations...))

	d.role = "app"
	d.start(s.current)
	d.tell(reader, "follow")
	d.wantFreshAndCached()
}

func (d *deployment) writeInBackground() {
	repeatInBackground(d.t, 50*time.Millisecond, func() error { return d.sums.write(firstBackgroundID) })
}

// disturb changes the cluster while the view is replaced now and then, and while the members that
// stay take turns at Sync. The change must not ask these members.
func (d *deployment) disturb(staying []*deployedMember, change func()) {
	d.t.Helper()
	staying = slices.Clone(staying)
	round := 0
	stop := repeatInBackground(d.t, 20*time.Millisecond, func() error {
		round++
		// Rounds pace the DDL, because release 5 fails a load whose analysis keeps meeting DDL.
		var ddl sync.WaitGroup
		var ddlErr error
		if round%3 == 1 {
			ddl.Go(func() { ddlErr = d.sums.replaceView() })
		}
		err := d.sums.syncAndCompare(staying[round%len(staying)], staying, growingRelations...)
		ddl.Wait()
		return errors.Join(err, ddlErr)
	})
	defer stop()
	change()
}

// wantFresh checks that no member has a stale value after a Sync on one of them.
func (d *deployment) wantFresh(syncer *deployedMember, relations ...string) {
	d.t.Helper()
	check(d.t, d.sums.syncAndCompare(syncer, d.members, relations...))
}

// wantFreshAndCached checks that the Sync of each release invalidates what DDL and writes have
// changed, and that writes invalidate no other rows.
func (d *deployment) wantFreshAndCached() {
	d.t.Helper()
	d.awaitHandoff()
	d.wantFresh(d.members[0], growingRelations...)
	for _, m := range d.oneOfEachRelease() {
		check(d.t, d.sums.replaceView())
		d.wantFresh(m, growingRelations...)
	}

	for _, m := range d.members {
		d.tell(m, "sync") // a poll that overlaps another may still repeat the last reset
	}
	d.wantFresh(d.members[0], growingRelations...)
	d.takeLoads()
	for _, m := range d.oneOfEachRelease() {
		check(d.t, d.sums.write(firstForegroundID))
		if d.installer.hasRevision2 {
			check(d.t, d.sums.merge())
		}
		d.wantFresh(m, growingRelations...)
		d.wantOnlyWrittenRowsLoaded()
	}
}

// wantOnlyWrittenRowsLoaded checks the loads since the last call of takeLoads.
func (d *deployment) wantOnlyWrittenRowsLoaded() {
	d.t.Helper()
	var needless []string
	for _, key := range d.takeLoads() {
		relation, row, _ := strings.Cut(key, "/")
		id, err := strconv.Atoi(row)
		isUnwritten := err == nil && id >= firstUnwrittenID
		isCached := relation != "parts" || d.cachesPartitions()
		if isUnwritten && isCached {
			needless = append(needless, key)
		}
	}
	if len(needless) > 0 {
		d.t.Fatalf("the members have loaded rows that nothing has changed: %s", needless)
	}
}

// wantOldValuesKeptUntilChanged checks that the members have the values of loadWithOldMembers, and
// invalidate them. No member loads the view before the DDL, so only the release has analyzed it.
func (d *deployment) wantOldValuesKeptUntilChanged() {
	d.t.Helper()
	d.wantFresh(d.members[0], "plain", "shifted")
	if keys := d.takeLoads(); len(keys) > 0 {
		d.t.Fatalf("the values of the release were loaded again: %s", keys)
	}

	check(d.t, d.sums.write(firstForegroundID))
	d.wantFresh(d.members[0], "plain")
	d.wantOnlyWrittenRowsLoaded()

	check(d.t, d.sums.replaceView())
	d.wantFresh(d.members[0], "shifted")
}
