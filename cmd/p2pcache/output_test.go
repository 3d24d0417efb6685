package main_test

import (
	"bytes"
	"fmt"
	"io"
	"strings"
	"sync"
	"testing"
)

// output collects the output of a process. It is safe for concurrent use.
//
// A line arrives some time after the reply or the ready line that followed it, because it passes
// queues and a pipe. So output has no String method: a test waits for a line with awaitLogged, and
// counts lines or rules them out with wholeLog.
type output struct {
	mu  sync.Mutex // guards the fields below
	buf bytes.Buffer
	end bool // true after the reader has gone
}

func (o *output) Write(p []byte) (int, error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.end {
		return 0, io.ErrClosedPipe // so that the pipe of the process is closed
	}
	return o.buf.Write(p)
}

// close stops reading the output of the process.
func (o *output) close() {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.end = true
}

// soFar returns what has arrived, which may lack the latest lines. It is for polling.
func (o *output) soFar() string {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.buf.String()
}

// Format implements fmt.Formatter, for the messages of tests that fail.
func (o *output) Format(f fmt.State, verb rune) { fmt.Fprintf(f, fmt.FormatString(f, verb), o.soFar()) }

// await waits until text has arrived.
func (o *output) await(t testing.TB, text string) {
	t.Helper()
	eventually(t, waitTimeout, fmt.Sprintf("the output has %q", text), func() bool { return strings.Contains(o.soFar(), text) })
}

// awaitLogged waits until the process has logged text.
func (p *process) awaitLogged(text string) {
	p.t.Helper()
	p.logs.await(p.t, text)
}

// wholeLog returns the log of a process that has ended. The test fails if it still runs.
func (p *process) wholeLog() string {
	p.t.Helper()
	select {
	case <-p.exited:
	default:
		p.t.Fatalf("the log of %s is read while it runs: call terminate first, or use awaitLogged", p.name)
	}
	return p.logs.soFar()
}

// terminateAll stops the nodes one after the other, and returns their whole logs.
func terminateAll(nodes ...*process) (logs string) {
	for _, p := range nodes {
		p.t.Helper()
		p.terminate()
		logs += p.wholeLog()
	}
	return logs
}
