package keylist_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"
	"unicode"
	"unicode/utf8"

	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/keylist"
)

// asked records the requested keys.
type asked struct {
	mu   sync.Mutex // guards the fields below
	keys []string
}

func (a *asked) get(_ context.Context, key string) error {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.keys = append(a.keys, key)
	switch {
	case strings.HasPrefix(key, "absent"):
		return keylist.ErrAbsent
	case strings.HasPrefix(key, "broken"):
		return errors.New("the origin failed")
	}
	return nil
}

func (a *asked) sorted() []string {
	slices.Sort(a.keys)
	return a.keys
}

func TestEveryKeyIsAskedForOnce(t *testing.T) {
	for list, want := range map[string][]string{
		"":                  nil,
		"a":                 {"a"},
		"a\nb\n":            {"a", "b"},
		"a\r\nb c\n\"d\"\n": {"a", "b c", "d"},
		"é\nabsent\n":       {"absent", "é"},
	} {
		var a asked
		var p keylist.Progress
		err := keylist.Run(context.Background(), keylist.Config{Do: a.get, Keys: strings.NewReader(list), Callers: 3}, &p)
		if got := a.sorted(); err != nil || !slices.Equal(got, want) || int(p.Resume()) != len(want) || p.Bytes.Load() != int64(len(list)) {
			t.Errorf("%q: asked for %q, resume at %d, error %v; want %q", list, got, p.Resume(), err, want)
		}
	}
	var a asked
	err := keylist.Run(context.Background(), keylist.Config{Do: a.get, Keys: strings.NewReader("a\nb\x00c\x00\x00d"), Null: true, Callers: 1}, &keylist.Progress{})
	if got := a.sorted(); err != nil || !slices.Equal(got, []string{"", "a\nb", "c", "d"}) {
		t.Errorf("asked for %q, error %v", got, err)
	}
}

func TestListLoadsInCommonEncodings(t *testing.T) {
	for list, want := range map[string][]string{
		"\ufeffa\r\n\r\n \n\ufeffb\n\n":  {"a", "b"},
		"\n\n":                           nil,
		"\ufeff":                         nil,
		"a\rb\r":                         {"a", "b"},
		"\xff\xfea\x00\r\x00\n\x00b\x00": {"a", "b"},
		"\xfe\xff\x00\xeb\x00\n":         {"ë"},
	} {
		var a asked
		err := keylist.Run(t.Context(), keylist.Config{Do: a.get, Keys: strings.NewReader(list), Callers: 1}, &keylist.Progress{})
		if got := a.sorted(); err != nil || !slices.Equal(got, want) {
			t.Errorf("%q: %q, error %v; want %q", list, got, err, want)
		}
	}
}

// A pipe may never end, and somebody waits for what arrived already.
func TestAKeyIsNotKeptWaitingForTheNext(t *testing.T) {
	in, out := io.Pipe()
	done := make(chan string)
	do := func(_ context.Context, key string) error { done <- key; return nil }
	ended := make(chan error)
	go func() {
		ended <- keylist.Run(t.Context(), keylist.Config{Do: do, Keys: in, Callers: 2}, &keylist.Progress{})
	}()
	for _, key := range []string{"a", "b"} {
		fmt.Fprintln(out, key)
		if got := <-done; got != key {
			t.Errorf("%s is done, want %s", got, key)
		}
	}
	out.Close()
	if err := <-ended; err != nil {
		t.Error(err)
	}
}

func TestInvalidKeyIsSkippedAndReported(t *testing.T) {
	long := strings.Repeat("x", 1<<20)
	for _, test := range []struct {
		list string
		null bool
		want []string
	}{
		{"a\n" + long + "\nb\n", false, []string{"a", "b"}},
		{"a\n" + long + long + long + "\r\nb", false, []string{"a", "b"}},
		{"a\n" + long, false, []string{"a"}},
		{"a\n" + long + "yz", false, []string{"a"}},
		{"a\x00" + long + "\n\x00b", true, []string{"a", "b"}},
	} {
		var a asked
		var p keylist.Progress
		var cause error
		refuse := func(err error) { cause = err }
		err := keylist.Run(context.Background(), keylist.Config{Do: a.get, Refuse: refuse, Keys: strings.NewReader(test.list), Null: test.null, Callers: 2}, &p)
		if got := a.sorted(); err == nil || fmt.Sprint(cause) != "line 2: a key must be shorter than 1048576 bytes" || !slices.Equal(got, test.want) {
			t.Errorf("%d bytes: asked for %.80q, error %v; want %q and that the second key was left out", len(test.list), got, err, test.want)
		}
		if p.Failed.Load() != 1 || p.Resume() != 1 || p.Bytes.Load() != int64(len(test.list)) {
			t.Errorf("%d failed, resume at %d, %d bytes read; want 1, 1 and all", p.Failed.Load(), p.Resume(), p.Bytes.Load())
		}
	}
	var a asked
	fits := long[1:]
	if err := keylist.Run(context.Background(), keylist.Config{Do: a.get, Keys: strings.NewReader(fits + "\nb"), Callers: 1}, &keylist.Progress{}); err != nil || len(a.keys) != 2 {
		t.Errorf("a key of just less: %d keys, error %v; want 2", len(a.keys), err)
	}
}

func TestRunResumesFromCheckpoint(t *testing.T) {
	var a asked
	var p keylist.Progress
	list := "a\nb\nbroken\nd\nabsent\n"
	err := keylist.Run(context.Background(), keylist.Config{Do: a.get, Keys: strings.NewReader(list), Callers: 2}, &p)
	if err == nil || !strings.Contains(err.Error(), `key "broken": the origin failed`) || p.Resume() != 2 {
		t.Errorf("error %v, resume at %d; want that broken failed, and 2", err, p.Resume())
	}
	if p.Done.Load() != 4 || p.Absent.Load() != 1 || p.Failed.Load() != 1 {
		t.Errorf("%d done, %d absent, %d failed; want 4, 1, 1", p.Done.Load(), p.Absent.Load(), p.Failed.Load())
	}
	var again asked
	_ = keylist.Run(context.Background(), keylist.Config{Do: again.get, Keys: strings.NewReader(list), Skip: p.Resume(), Callers: 2}, &keylist.Progress{})
	if got := again.sorted(); !slices.Equal(got, []string{"absent", "broken", "d"}) {
		t.Errorf("asked again for %q, want what follows the failure", got)
	}
}

func TestARateIsKept(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var a asked
		began := time.Now()
		list := strings.Repeat("k\n", 51)
		if err := keylist.Run(context.Background(), keylist.Config{Do: a.get, Keys: strings.NewReader(list), Callers: 8, Rate: 10}, &keylist.Progress{}); err != nil {
			t.Fatal(err)
		}
		if took := time.Since(began).Round(100 * time.Millisecond); took != 5*time.Second {
			t.Errorf("51 keys at 10 a second took %v, want 5s", took)
		}
	})
}

func TestRunEndsOnCancel(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithCancel(context.Background())
		time.AfterFunc(time.Second, cancel)
		var a asked
		err := keylist.Run(ctx, keylist.Config{Do: a.get, Keys: strings.NewReader(strings.Repeat("k\n", 100)), Callers: 2, Rate: 10}, &keylist.Progress{})
		if !errors.Is(err, context.Canceled) || len(a.keys) > 11 {
			t.Errorf("error %v after %d keys, want that it was cancelled after ten or so", err, len(a.keys))
		}
	})
}

func TestAStateIsKeptInAFile(t *testing.T) {
	s := keylist.State(filepath.Join(t.TempDir(), "state"))
	if n, err := s.Load(); n != 0 || err != nil {
		t.Errorf("%d, %v; want 0 where there is no file", n, err)
	}
	if err := s.Save(42); err != nil {
		t.Fatal(err)
	}
	if n, err := s.Load(); n != 42 || err != nil {
		t.Errorf("%d, %v; want 42", n, err)
	}
	if err := errors.Join(s.Remove(), s.Remove()); err != nil {
		t.Error(err)
	}
	for _, text := range []string{"", "x", "-1", "1 2"} {
		if err := os.WriteFile(string(s), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		if _, err := s.Load(); err == nil {
			t.Errorf("%q: no error", text)
		}
	}
	if err := keylist.State("/absent/state").Save(1); err == nil {
		t.Error("no error where there is no directory")
	}
}

func ExampleRun() {
	get := func(_ context.Context, key string) error { fmt.Println("get", key); return nil }
	var p keylist.Progress
	err := keylist.Run(context.Background(), keylist.Config{Do: get, Keys: strings.NewReader("a\nb\n"), Callers: 1}, &p)
	fmt.Println(p.Done.Load(), err)
	// Output:
	// get a
	// get b
	// 2 <nil>
}

// A list may have a hundred million keys. Those after the first failure must not be remembered.
func TestAFailureTakesNoMemoryForTheKeysAfterIt(t *testing.T) {
	const keys = 300_000
	list := "broken\n" + strings.Repeat("a\n", keys)
	var before, after runtime.MemStats
	var p keylist.Progress
	runtime.GC()
	runtime.ReadMemStats(&before)
	get := func(_ context.Context, key string) error {
		if key == "broken" {
			return errors.New("the origin failed")
		}
		return nil
	}
	if err := keylist.Run(t.Context(), keylist.Config{Do: get, Keys: strings.NewReader(list), Callers: 4}, &p); err == nil {
		t.Error("no error")
	}
	runtime.GC()
	runtime.ReadMemStats(&after)
	if grown := int64(after.HeapAlloc) - int64(before.HeapAlloc); grown > keys {
		t.Errorf("%d bytes more after %d keys", grown, keys)
	}
	if done, from := p.Done.Load(), p.Resume(); done != keys || from != 0 {
		t.Errorf("%d keys are done, and the next run begins with key %d", done, from)
	}
}

func TestFirstMissingKeysAreRecorded(t *testing.T) {
	var a asked
	var p keylist.Progress
	list := "a\nabsent 1\nb\n" + strings.Repeat("absent\n", 10)
	if err := keylist.Run(t.Context(), keylist.Config{Do: a.get, Keys: strings.NewReader(list), Callers: 1}, &p); err != nil {
		t.Fatal(err)
	}
	if got := p.FirstAbsent(); !slices.Equal(got, []string{"absent 1", "absent", "absent"}) || p.Absent.Load() != 11 {
		t.Errorf("%q of %d, want three of 11", got, p.Absent.Load())
	}
}

// read returns the keys of a list in their order, and the reasons for which lines were refused.
func read(t *testing.T, name, list string) (keys, causes []string) {
	t.Helper()
	var a asked
	refuse := func(err error) { causes = append(causes, err.Error()) }
	cfg := keylist.Config{Do: a.get, Refuse: refuse, Name: name, Keys: strings.NewReader(list), Callers: 1}
	if err := keylist.Run(t.Context(), cfg, new(keylist.Progress)); (err != nil) != (causes != nil) {
		t.Errorf("%q: error %v after the refusals %q", list, err, causes)
	}
	return a.keys, causes
}

func TestAnExportedListIsReadAsMeantOrRefused(t *testing.T) {
	for _, c := range []struct {
		name, list, cause string
		keys              []string
	}{
		{list: "\"1\"\r\n\"a,\"\"b\"\"\"\r\n\" c\"\r\n", keys: []string{"1", `a,"b"`, " c"}},
		{list: " 1\n 2\u00a0\n", keys: []string{"1", "2"}},
		{list: "a\nb,c\nd|e\n5\" disk\n{f}\n", keys: []string{"a", "b,c", "d|e", `5" disk`, "{f}"}},
		{name: "ids.CSV", list: "1;;\n;;\n\"2\",\n", keys: []string{"1", "2"}},
		{name: "ids.csv", list: "Prices\n1;2\n3;4\n", keys: []string{"Prices"}, cause: "line 2: found several columns"},
		{list: "id,price\n1,2\n", cause: "line 1: found several columns"},
		{list: "1\t2\n", cause: "line 1: found several columns"},
		{list: "+---+\n| 1 |\n", keys: []string{"+---+"}, cause: "line 2: found several columns"},
		{list: "a\n\"1\",\"2\"\n", keys: []string{"a"}, cause: "line 2: found several columns"},
		{list: "\"1\";\"2\"\n\"3\n'4'\n=\"05\"\n", cause: "line 1: the quotes"},
		{list: "[1]\n{\"id\": 2}\n[\n", cause: "line 1: found JSON"},
		{list: "Caf\xe9\na\x00b\x00\nc\n", keys: []string{"c"}, cause: "line 1: the text is not UTF-8"},
	} {
		keys, causes := read(t, c.name, c.list)
		isRefusedOnce := len(causes) == 1 && strings.HasPrefix(causes[0], c.cause)
		if !slices.Equal(keys, c.keys) || isRefusedOnce != (c.cause != "") {
			t.Errorf("%q: keys %q, refusals %q; want %q and %q", c.list, keys, causes, c.keys, c.cause)
		}
	}
}

func TestLinesAreNotTakenForOneKeyWithNull(t *testing.T) {
	var a asked
	cfg := keylist.Config{Do: a.get, Keys: strings.NewReader("a\nb\n"), Null: true, Callers: 1}
	if err := keylist.Run(t.Context(), cfg, new(keylist.Progress)); err == nil || a.keys != nil {
		t.Errorf("asked for %q, error %v", a.keys, err)
	}
}

func FuzzFormattedKeysAreReadBack(f *testing.F) {
	f.Add("a,b", "plain", "c,d")
	f.Add(` "a"`, "'b'", "[1]")
	f.Fuzz(func(t *testing.T, a, b, c string) {
		want, list := []string{a, b, c}, ""
		for _, key := range want {
			if key == "" || strings.HasPrefix(key, "broken") || !utf8.ValidString(key) || strings.ContainsFunc(key, unicode.IsControl) {
				return
			}
			list += keylist.Line(key) + "\n"
		}
		if got, causes := read(t, "keys.csv", list); !slices.Equal(got, want) {
			t.Errorf("%q was read as %q, with the refusals %q", list, got, causes)
		}
	})
}
