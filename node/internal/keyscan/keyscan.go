// Package keyscan lists the keys of a store in sorted pages. It keeps no state between pages, so
// each page takes a scan of all keys.
package keyscan

import (
	"context"
	"iter"
	"slices"
	"strings"
	"time"

	"github.com/p2pcache/p2pcache/node/internal/task"
)

const (
	// keyOverhead is what a key counts besides its bytes: the size of a string.
	keyOverhead = 16

	// A scan looks at the clock after stepKeys keys. Once it has worked for minWork, it pauses
	// pauseFactor times as long. So it takes a quarter of a core.
	stepKeys    = 1024
	minWork     = time.Millisecond
	pauseFactor = 3
)

// Page is a part of a sorted list of keys.
type Page struct {
	Keys []string
	Next string // the first key of the next page; empty if there is none
}

// Scan returns the smallest keys of all, each once. It takes as many as fit into maxBytes, and at
// least one. Then it drops those that are not live, so a page before the last may be empty. The
// keys in memory have about twice maxBytes at most.
//
// all yields each key of the store, and whether it is wanted. Unwanted keys count for the pauses.
func Scan(ctx context.Context, all iter.Seq2[string, bool], live func(string) bool, maxBytes int) (Page, error) {
	var page Page
	pace, bytes := pacer{began: time.Now()}, 0
	for key, wanted := range all {
		if err := pace.step(ctx); err != nil {
			return Page{}, err
		}
		if !wanted || page.Next != "" && key >= page.Next {
			continue
		}
		page.Keys = append(page.Keys, strings.Clone(key)) // the key keeps the store's memory alive
		bytes += len(key) + keyOverhead
		if bytes/2 > maxBytes {
			bytes = page.trim(maxBytes)
		}
	}
	page.trim(maxBytes)
	kept := page.Keys[:0]
	for _, key := range page.Keys {
		if err := pace.step(ctx); err != nil {
			return Page{}, err
		}
		if live(key) {
			kept = append(kept, key)
		}
	}
	return Page{kept, page.Next}, nil
}

// trim sorts the keys, and leaves those beyond maxBytes to the next page. It returns the size of
// the others.
func (p *Page) trim(maxBytes int) (bytes int) {
	slices.Sort(p.Keys)
	p.Keys = slices.Compact(p.Keys)
	for i, key := range p.Keys {
		if i > 0 && bytes+len(key)+keyOverhead > maxBytes {
			p.Keys, p.Next = slices.Delete(p.Keys, i, len(p.Keys)), key
			break
		}
		bytes += len(key) + keyOverhead
	}
	return bytes
}

// pacer makes a scan pause, so that Gets have the processor.
type pacer struct {
	keys  int
	began time.Time // the end of the last pause
}

func (p *pacer) step(ctx context.Context) error {
	p.keys++
	if p.keys%stepKeys != 0 {
		return nil
	}
	if worked := time.Since(p.began); worked >= minWork {
		task.Sleep(ctx, pauseFactor*worked)
		p.began = time.Now()
	}
	return ctx.Err()
}
