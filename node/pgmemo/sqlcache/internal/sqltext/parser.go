package sqltext

import (
	"strings"
	"sync/atomic"

	"github.com/cespare/xxhash/v2"
)

// These bound the memory of a Parser.
const (
	parserSlots  = 1024
	maxKeptBytes = 2 << 10
)

// Parser keeps the results of Parse for recent texts, because parsing takes longer than the rest
// of a hit. The zero value is ready to use, and it is safe for concurrent use.
type Parser struct {
	slots [parserSlots]atomic.Pointer[parsed] // by the hash of the text
}

type parsed struct {
	sql  string
	text Text
}

// Parse is like the function [Parse].
func (p *Parser) Parse(sql string) Text {
	if len(sql) > maxKeptBytes {
		return Parse(sql)
	}
	slot := &p.slots[xxhash.Sum64String(sql)%parserSlots]
	if last := slot.Load(); last != nil && last.sql == sql {
		return last.text
	}
	sql = strings.Clone(sql) // it may be a part of a far longer text
	text := Parse(sql)
	slot.Store(&parsed{sql, text})
	return text
}
