package tenure_test

import (
	"strings"
	"testing"
	"time"

	"github.com/rs/zerolog"
)

// runLogging runs the cluster, and lets a member log after each step.
func (c *cluster) runLogging(d time.Duration, report func(time.Time)) {
	for range d / step {
		report(c.now)
		c.step()
	}
}

func TestMissedWritesLogExplainsAPause(t *testing.T) {
	c, all := newLendingCluster(t, 2)
	var log strings.Builder
	report := all[0].Reporter(zerolog.New(&log))
	began := c.replace(all[0], all[1])
	all[1].stopped, c.under = true, nil
	c.wake(all[0], began)
	all[0].SuspectedAt = c.now
	c.runLogging(10*term, report)
	all[1].stopped = false
	c.show(all, all...)
	c.runLogging(10*term, report)

	since := `"absent_since":"` + began.Format(time.RFC3339) + `","missing_journals":["m2 (present, inSecondJournal)"]`
	want := []string{
		`"from":"current","to":"behind","hides":"all entries","reason":"the process was paused",` + since +
			`,"waiting_for":["m2 (awaitingAgreement for 0s)"],"silence_timeout_ms":2000`,
		`"from":"settled","to":"takingOverAll","reason":"the process was paused"`,
		`"member":"m2","reason":"the member did not respond"`,
		`"from":"behind","to":"doubting","hides":"older entries"`,
		`"from":"takingOverAll","to":"settled"`,
		`"ownership":"settled","missed_writes":"doubting",` + since,
		`"from":"doubting","to":"current","hides":"nothing","reason":"all missed writes have been synced`,
	}
	lines := strings.Split(strings.TrimSpace(log.String()), "\n")
	if len(lines) != len(want) {
		t.Fatalf("want %d lines:\n%s", len(want), &log)
	}
	for i, line := range lines {
		if !strings.Contains(line, want[i]) {
			t.Errorf("line %d is\n%s\nand lacks\n%s", i+1, line, want[i])
		}
	}
}

func TestLogHasAWaitAtInfoOnlyIfItLasts(t *testing.T) {
	c, all := newLendingCluster(t, 2)
	joiner := c.start()
	var log strings.Builder
	report := joiner.Reporter(zerolog.New(&log))
	everyone := append(all, joiner)
	c.show(everyone, everyone...)
	c.runLogging(10*term, report)
	if text := log.String(); !strings.Contains(text, "takingOverAll") || strings.Contains(text, `"level":"info"`) {
		t.Errorf("want the states of a healthy join at the level debug:\n%s", text)
	}

	log.Reset()
	all[0].stopped = true
	c.show(everyone[1:], everyone[1:]...)
	c.runLogging(10*term, report)
	if want := `{"level":"info","from":"takingOverKeys","to":"settled"`; !strings.Contains(log.String(), want) {
		t.Errorf("the log of a wait for a crashed member lacks %s:\n%s", want, &log)
	}
}

func TestMissedWritesLogIsBoundedAndEndsWithThePresentState(t *testing.T) {
	c, all := newLendingCluster(t, 2)
	var log strings.Builder
	report := all[0].Reporter(zerolog.New(&log))
	for range 500 { // for 100 s
		c.wake(all[0], c.now.Add(-term))
		c.runLogging(4*step, report)
	}
	c.runLogging(time.Minute, report)
	lines := strings.Split(strings.TrimSpace(log.String()), "\n")
	if last := lines[len(lines)-1]; len(lines) > 2*(100+2*20) || !strings.Contains(last, `"to":"current"`) {
		t.Errorf("%d lines; the last one is %s", len(lines), last)
	}
}
