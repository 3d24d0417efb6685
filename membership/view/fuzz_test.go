package view_test

import (
	"bytes"
	"reflect"
	"testing"

	"github.com/p2pcache/p2pcache/membership/view"
)

// fuzzedWorld returns a cluster whose leader is about to admit a process. Its tags and clocks are
// the same each time, so that the messages of one such world are valid in the next.
func fuzzedWorld(t testing.TB, intercept func(*process, view.Message) bool) *world {
	w := newWorld(t, 0)
	w.seeds, w.isStatic = addrs(3), true
	for _, addr := range w.seeds {
		w.start(addr)
	}
	w.settles(term, w.all...)
	w.intercept = intercept
	w.start("new")
	return w
}

// FuzzStep passes messages, one on each line, to every process. False messages may break the
// invariants, but must not cause a panic or an endless loop.
func FuzzStep(f *testing.F) {
	var all [][]byte
	fuzzedWorld(f, func(_ *process, m view.Message) bool {
		all = append(all, m.Encode())
		return false
	}).run(noTimer)
	for _, data := range all {
		f.Add(data)
	}
	f.Add(bytes.Join(all, []byte("\n")))
	f.Fuzz(func(t *testing.T, lines []byte) {
		for _, p := range fuzzedWorld(t, nil).all {
			now := p.clock()
			for data := range bytes.Lines(lines) {
				if m, err := view.Decode(data); err == nil {
					p.node.Step(now, m)
				}
			}
			for range 4 {
				now += term * 3 / 4
				p.node.Tick(now)
				p.node.Seal(now, p.view().Tag, 0)
				p.node.Transferred(now, p.view().Tag)
				p.node.Missing()
				p.node.Drain()
			}
		}
	})
}

func TestEncodingRepeatsNoGroups(t *testing.T) {
	groups := view.PackGroups([]view.Group{{Name: 9, Replicas: 2}, {Name: 3, Origin: 4, Instance: 5, HasLoader: true}})
	members := view.Members{{Profile: view.Profile{Groups: groups}}, {}, {Profile: view.Profile{Groups: groups}}}
	sent := view.Message{Accept: &view.Proposal{Change: view.Change{Put: members}}}
	data := sent.Encode()
	if got, err := view.Decode(data); err != nil || !reflect.DeepEqual(got, sent) {
		t.Errorf("Decode(%s) = %+v, %v", data, got, err)
	}
	if count := bytes.Count(data, []byte(`"Groups"`)); count != 1 {
		t.Errorf("%s has the groups %d times", data, count)
	}
	if g, _ := groups.Find(3); g != (view.Group{Name: 3, Origin: 4, Instance: 5, HasLoader: true}) {
		t.Errorf("Find(3) = %+v", g)
	}
	if g, ok := groups.Find(4); ok {
		t.Errorf("Find(4) = %+v", g)
	}
}
