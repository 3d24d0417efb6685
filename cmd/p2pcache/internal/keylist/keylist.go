// Package keylist does something with each key of a list, such as loading it into a cache. It
// remembers its progress.
package keylist

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/dustin/go-humanize/english"
	"golang.org/x/time/rate"

	"github.com/p2pcache/p2pcache/internal/textfile"
)

// ErrAbsent must be returned by Config.Do for a key that does not exist. Such keys are counted
// separately and not as failures.
var ErrAbsent = errors.New("no such key")

// maxKeyBytes limits the length of a key in the list. No group accepts longer keys.
const maxKeyBytes = 1 << 20

var errTooLong = fmt.Errorf("a key must be shorter than %d bytes", maxKeyBytes)

// Config says what to do with which keys, and how fast.
type Config struct {
	// Do is called for each key. It must be safe for concurrent use.
	Do func(ctx context.Context, key string) error

	// Keys has one key on each line, as people save and export such lists: see column.
	Keys io.Reader

	// Name is the name of the list's file, if it has one.
	Name string

	// Null means that a zero byte ends each key, not a line end. Keys are then taken as they are.
	Null bool

	// Refuse is called at once for a line that cannot be read as a key, because a list may be an
	// endless stream. Of consecutive lines with the same fault, it gets only the first.
	Refuse func(error)

	Skip    int64   // how many keys at the beginning to skip; blank lines count
	Callers int     // calls of Do at a time, at least 1
	Rate    float64 // keys in a second; 0 means no limit
}

// Progress counts the keys. It is safe for concurrent use while Run runs.
type Progress struct {
	Done   atomic.Int64 // keys that are done, whether they exist or not
	Absent atomic.Int64 // of Done, those that do not exist
	Failed atomic.Int64 // keys for which Do failed, and refused lines
	Bytes  atomic.Int64 // bytes of the list that were read

	watermark watermark

	mu          sync.Mutex // guards firstAbsent
	firstAbsent []string
}

// maxAbsentKeys limits how many of the keys that do not exist are remembered.
const maxAbsentKeys = 3

// FirstAbsent returns the first few keys that do not exist. They show what is wrong with a list.
func (p *Progress) FirstAbsent() []string {
	p.mu.Lock()
	defer p.mu.Unlock()
	return slices.Clone(p.firstAbsent)
}

func (p *Progress) absent(key string) {
	p.Absent.Add(1)
	p.mu.Lock()
	defer p.mu.Unlock()
	if len(p.firstAbsent) < maxAbsentKeys {
		p.firstAbsent = append(p.firstAbsent, key)
	}
}

// Resume returns how many keys at the beginning of the list are done. It stops before the first key
// that failed or was not tried.
func (p *Progress) Resume() int64 { return p.watermark.upTo() }

// Run calls Do for all keys in the order of the list, as soon as each has arrived. After all are
// done, it returns the first error. It ends early if ctx does.
func Run(ctx context.Context, cfg Config, p *Progress) error {
	p.watermark.start(cfg.Skip)
	keys := make(chan numberedKey)
	var first error
	var once sync.Once
	var callers sync.WaitGroup
	for range cfg.Callers {
		callers.Go(func() {
			for k := range keys {
				if err := p.do(ctx, cfg, k); err != nil {
					once.Do(func() { first = err })
				}
			}
		})
	}
	err := send(ctx, cfg, keys, p)
	close(keys)
	callers.Wait()
	return cmp.Or(err, first)
}

// numberedKey is a key and its position in the list, from 0.
type numberedKey struct {
	key    string
	number int64
}

func (p *Progress) do(ctx context.Context, cfg Config, k numberedKey) error {
	err := cfg.Do(ctx, k.key)
	switch {
	case errors.Is(err, ErrAbsent):
		p.absent(k.key)
	case err != nil:
		p.watermark.fail(k.number)
		if ctx.Err() == nil {
			p.Failed.Add(1)
		}
		return fmt.Errorf("key %.80q: %w", k.key, err)
	}
	p.Done.Add(1)
	p.watermark.done(k.number)
	return nil
}

// send reads the list and sends its keys to the callers, at the configured rate.
func send(ctx context.Context, cfg Config, to chan<- numberedKey, p *Progress) error {
	limit := rate.NewLimiter(rate.Inf, 0)
	if cfg.Rate > 0 {
		limit = rate.NewLimiter(rate.Limit(cfg.Rate), 1)
	}
	text := cfg.Keys
	if !cfg.Null {
		text = textfile.NewReader(text)
	}
	list := bufio.NewScanner(text)
	list.Buffer(make([]byte, 0, 64<<10), maxKeyBytes)
	keys := &skipper{split: splitter(cfg.Null)}
	list.Split(p.counting(keys.next))
	column := newColumn(cfg.Name)
	var refused int64
	var previous error
	for number := int64(0); list.Scan(); number++ {
		if ctx.Err() != nil { // the line may be incomplete, and must not count as done
			return context.Cause(ctx)
		}
		key := list.Text()
		var err error
		if keys.skipped {
			err = errTooLong
		} else if !cfg.Null {
			key, err = column.parse(key)
		}
		switch {
		case number < cfg.Skip:
		case err != nil:
			if !errors.Is(err, previous) { // in a wrong file, every line has the same cause
				cfg.Refuse(fmt.Errorf("line %d: %w", number+1, err))
			}
			refused++
			p.Failed.Add(1)
			p.watermark.fail(number)
		case key == "" && !cfg.Null:
			p.watermark.done(number)
		default:
			if err := limit.Wait(ctx); err != nil {
				return err
			}
			select {
			case to <- numberedKey{key, number}:
			case <-ctx.Done():
				return context.Cause(ctx)
			}
		}
		previous = err
	}
	if err := list.Err(); err != nil {
		return fmt.Errorf("failed to read the list of keys: %w", err)
	}
	if refused > 0 {
		return fmt.Errorf("cannot read %s of the list", english.Plural(int(refused), "line", ""))
	}
	return nil
}

func splitter(null bool) bufio.SplitFunc {
	if null {
		return splitAtZero
	}
	return new(lines).split
}

func splitAtZero(data []byte, atEnd bool) (advance int, token []byte, err error) {
	if end := bytes.IndexByte(data, 0); end >= 0 {
		return end + 1, data[:end], nil
	}
	if atEnd && bytes.ContainsRune(data, '\n') {
		return 0, nil, errNoZero
	}
	if atEnd && len(data) > 0 {
		return len(data), data, nil
	}
	return 0, nil, nil
}

var errNoZero = errors.New("found lines, but --null needs a NUL byte after each key")

// lines splits a text at line ends of all systems: LF, CR LF, and CR alone.
type lines struct{ afterCR bool } // a line feed that follows belongs to the last line end

// split is a bufio.SplitFunc. It returns a line as soon as its end has arrived.
func (l *lines) split(data []byte, atEnd bool) (advance int, token []byte, err error) {
	if l.afterCR && len(data) > 0 {
		l.afterCR = false
		if data[0] == '\n' {
			advance, data = 1, data[1:]
		}
	}
	if end := bytes.IndexAny(data, "\r\n"); end >= 0 {
		l.afterCR = data[end] == '\r'
		return advance + end + 1, data[:end], nil
	}
	if atEnd && len(data) > 0 {
		return advance + len(data), data, nil
	}
	return advance, nil, nil
}

// counting returns a SplitFunc that also counts the bytes that split consumes.
func (p *Progress) counting(split bufio.SplitFunc) bufio.SplitFunc {
	return func(data []byte, atEnd bool) (int, []byte, error) {
		advance, token, err := split(data, atEnd)
		p.Bytes.Add(int64(advance))
		return advance, token, err
	}
}
