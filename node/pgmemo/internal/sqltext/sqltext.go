// Package sqltext finds out what can be known of SQL without a server: what kind of statement it
// is, whether it begins or ends a transaction, and which of its literals could be parameters. If in
// doubt, it reports the larger effect.
//
// It only scans, because PostgreSQL's parser needs cgo, and the server has the last word anyway.
package sqltext

import (
	"strings"
	"sync/atomic"
	"unicode"
	"unicode/utf8"

	"github.com/cespare/xxhash/v2"

	"github.com/p2pcache/p2pcache/node/pgmemo/internal/analysis"
)

// Transaction is what a text does to the transaction of its connection, if it succeeds.
type Transaction uint8

// The changes of a transaction.
const (
	Keeps     Transaction = iota
	Begins                // with the session's default isolation level
	BeginsOwn             // with another level, by chaining, or before further statements
	Ends                  // by a commit
	RollsBack             // the whole transaction
)

// Text describes a text that a program sends.
type Text struct {
	sql string

	// IsQuery is true for a single SELECT, VALUES, TABLE or WITH without a locking clause, and
	// without a keyword that writes. LocksRows is true for one that has such a clause.
	IsQuery, LocksRows bool

	// Effect is the most that the text can change. A query may write through a view, a policy or
	// an operator. DirectEffect is the most without these.
	Effect, DirectEffect analysis.Effect

	Transaction Transaction
	Commits     bool // one of its statements does, even if another transaction follows
	IsSet       bool // it begins with SET, BEGIN or START, which may have to precede all queries
	SetsConfig  bool // it calls set_config
	Defines     bool // it has DDL, or names the schema p2pcache
	Deallocates bool // it may drop the prepared statements of its session
	Locks       bool // it calls a function for advisory locks
	HasTable    bool // it is a query with FROM or TABLE

	// Target is the table of a single INSERT, UPDATE or DELETE, without its schema. It is empty if
	// the text itself may change anything else.
	Target string

	// Hints has those comments around a query that can matter, which the Template lacks.
	Hints string

	// Template is a query with parameters in place of literals and lists, and without the semicolons
	// at its end. See Arguments.
	Template string
	params   int   // of the query itself
	added    []any // the values of the replacements
	moved    []int // the numbers of the parameters that are in lists, sorted
}

// statement has the tokens of one statement.
type statement struct {
	sql    string
	tokens []token
}

// Parse describes a text, which may have several statements.
func Parse(sql string) Text {
	var buffer [96]token
	statements := split(statement{sql, tokenize(sql, buffer[:0])})
	t := Text{sql: sql}
	for i, s := range statements {
		effect := s.effect()
		t.Effect = max(t.Effect, effect)
		change, commits := s.transaction()
		if t.Transaction == RollsBack && change == Keeps && effect != analysis.NoEffect {
			change, commits = Ends, true // it has a transaction of its own
		}
		t.Commits = t.Commits || commits
		if change == Begins && len(statements) > 1 {
			change = BeginsOwn
		}
		if change != Keeps {
			t.Transaction = change
		}
		t.IsSet = t.IsSet || (i == 0 && s.isOneOf(0, settingWords))
		t.Defines = t.Defines || (effect == analysis.Anything && s.has(definingWords))
		t.Locks = t.Locks || s.has(advisoryFunctions)
		t.Deallocates = t.Deallocates || s.is(0, "deallocate") || (s.is(0, "discard") && s.is(1, "all"))
	}
	t.DirectEffect = t.Effect
	switch {
	case len(statements) != 1:
	case statements[0].onlyReads():
		t.describeQuery(statements[0])
	case t.Effect == analysis.Writes:
		t.Target = statements[0].target()
	}
	return t
}

func (t *Text) describeQuery(s statement) {
	t.HasTable = s.has(tableWords)
	t.setTemplate(s)
	t.Hints = hintsIn(s.sql[:s.tokens[0].start]) + hintsIn(s.sql[s.tokens[len(s.tokens)-1].end:])
	takesLock := false
	for i := range s.tokens {
		t.LocksRows = t.LocksRows || s.isLockStrength(i)
		if s.is(i+1, "(") {
			t.SetsConfig = t.SetsConfig || s.is(i, "set_config")
			takesLock = takesLock || s.isOneOf(i, lockFunctions)
		}
	}
	t.IsQuery = !t.LocksRows
	if t.Effect == analysis.Writes && t.IsQuery && !takesLock {
		t.DirectEffect = analysis.NoEffect
	}
}

// split cuts a text at its semicolons. Those in parentheses, as in a rule, and those in a body
// between BEGIN ATOMIC and END do not count.
func split(all statement) (statements []statement) {
	start, parentheses, blocks := 0, 0, 0
	for i := range len(all.tokens) + 1 {
		switch {
		case all.is(i, "("):
			parentheses++
		case all.is(i, ")"):
			parentheses--
		case all.is(i, "atomic") && all.is(i-1, "begin"), blocks > 0 && all.is(i, "case"):
			blocks++
		case blocks > 0 && all.is(i, "end"):
			blocks--
		case i == len(all.tokens), all.is(i, ";") && parentheses <= 0 && blocks == 0:
			if i > start {
				statements = append(statements, statement{all.sql, all.tokens[start:i]})
			}
			start = i + 1
		}
	}
	return statements
}

// text returns that of a token, or "" if there is no such token.
func (s statement) text(i int) string {
	if i < 0 || i >= len(s.tokens) {
		return ""
	}
	return s.sql[s.tokens[i].start:s.tokens[i].end]
}

// is reports whether a token is a keyword or a mark.
func (s statement) is(i int, lower string) bool {
	text := s.text(i)
	return len(text) == len(lower) && strings.EqualFold(text, lower)
}

// wordSet has keywords or operators in lower case.
type wordSet map[string]bool

func setOf(words string) wordSet {
	set := wordSet{}
	for w := range strings.FieldsSeq(words) {
		set[w] = true
	}
	return set
}

func (s statement) isOneOf(i int, set wordSet) bool {
	var lower [32]byte
	text := s.text(i)
	if len(text) > len(lower) {
		return false
	}
	for j := range len(text) {
		lower[j] = text[j]
		if 'A' <= text[j] && text[j] <= 'Z' {
			lower[j] += 'a' - 'A'
		}
	}
	return set[string(lower[:len(text)])]
}

func (s statement) has(set wordSet) bool {
	for i := range s.tokens {
		if s.isOneOf(i, set) {
			return true
		}
	}
	return false
}

var (
	queryWords   = setOf("select with values table (")
	writeWords   = setOf("insert update delete merge copy")
	settingWords = setOf("set begin start")

	// These statements change no data, although they may change the session.
	sessionWords = setOf(`set reset show begin start commit end rollback abort savepoint release
		lock listen unlisten notify discard deallocate close`)

	// None of these is reserved, so each may also be the name of a table or a column.
	modifyingWords = setOf("insert update delete merge")
	lockStrengths  = setOf("update share")

	definingWords = setOf("create alter drop grant revoke reassign import do p2pcache")
	tableWords    = setOf("from table")

	// A name after these, or after a dot that follows them, is a table with a list of columns.
	beforeTables = setOf("into copy as")
)

// onlyReads reports whether a statement is a query, which may lock rows. Besides SELECT INTO, only
// one with WITH can contain a write.
func (s statement) onlyReads() bool {
	if !s.isOneOf(0, queryWords) {
		return false
	}
	isAfterWith := false
	for i := range s.tokens {
		isAfterWith = isAfterWith || s.is(i, "with")
		mayWrite := isAfterWith && s.isOneOf(i, modifyingWords) && !s.isLockStrength(i)
		if mayWrite || s.is(i, "into") {
			return false
		}
	}
	return true
}

// isLockStrength reports whether a token is the UPDATE or the SHARE of a locking clause.
func (s statement) isLockStrength(i int) bool {
	if !s.isOneOf(i, lockStrengths) {
		return false
	}
	isKeyLock := s.is(i-1, "key") && (s.is(i-2, "for") || s.is(i-2, "no"))
	return isKeyLock || s.is(i-1, "for")
}

func (s statement) effect() analysis.Effect {
	switch {
	case s.is(0, "set") && s.is(1, "constraints"): // it fires deferred triggers
		return analysis.Writes
	case s.isOneOf(0, sessionWords) && !s.is(1, "prepared"):
		return analysis.NoEffect
	case !s.isOneOf(0, queryWords) && !s.isOneOf(0, writeWords):
		return analysis.Anything
	}
	for i := range s.tokens {
		createsTable := s.is(i, "into") && !s.isOneOf(i-1, writeWords)
		if createsTable || s.isCall(i) {
			return analysis.Anything
		}
	}
	return analysis.Writes
}

// isCall reports whether a token may be the name of a function that can run DDL.
func (s statement) isCall(i int) bool {
	if kind := s.tokens[i].kind; (kind != word && kind != quotedName) || !s.is(i+1, "(") {
		return false
	}
	first := i
	for s.is(first-1, ".") {
		first -= 2
	}
	isKnown := s.isOneOf(i, trustedNames) && (first == i || (first == i-2 && s.is(first, "pg_catalog")))
	return !isKnown && !s.isOneOf(first-1, beforeTables)
}

var (
	isolationWords = setOf("isolation")
	savepointWords = setOf("to")
)

func (s statement) transaction() (_ Transaction, commits bool) {
	last := len(s.tokens) - 1
	isChained := s.is(last, "chain") && s.is(last-1, "and")
	isCommit := s.is(0, "commit") || s.is(0, "end")
	isRollback := s.is(0, "rollback") || s.is(0, "abort")
	switch {
	case s.is(1, "prepared"), isRollback && s.has(savepointWords):
		return Keeps, false
	case (s.is(0, "begin") || s.is(0, "start")) && s.has(isolationWords):
		return BeginsOwn, false
	case s.is(0, "begin"), s.is(0, "start"):
		return Begins, false
	case (isCommit || isRollback) && isChained:
		return BeginsOwn, isCommit
	case isCommit:
		return Ends, true
	case isRollback, s.is(0, "prepare") && s.is(1, "transaction") && last == 2:
		return RollsBack, false // COMMIT PREPARED counts as a statement that changes anything
	}
	return Keeps, false
}

// target returns the Target of a statement whose effect is analysis.Writes.
func (s statement) target() string {
	var i int
	switch {
	case s.has(settingFunctions), s.has(advisoryFunctions):
		return ""
	case s.is(0, "insert") && s.is(1, "into"), s.is(0, "delete") && s.is(1, "from"):
		i = 2
	case s.is(0, "update"):
		i = 1
	default:
		return ""
	}
	if s.is(i, "only") {
		i++
	}
	return s.unqualifiedName(i)
}

// unqualifiedName returns "" unless a plain name begins at a token.
func (s statement) unqualifiedName(i int) string {
	for s.is(i+1, ".") {
		i += 2
	}
	switch text := s.text(i); {
	case text == "", s.is(i+1, "&"): // as in U&"name"
	case s.tokens[i].kind == quotedName && len(text) > 2:
		return strings.ReplaceAll(text[1:len(text)-1], `""`, `"`)
	case s.tokens[i].kind == word:
		return strings.Map(lowerASCII, text)
	}
	return ""
}

func lowerASCII(r rune) rune {
	if r < utf8.RuneSelf {
		return unicode.ToLower(r)
	}
	return r
}

// These bound the memory of a Parser.
const (
	parserSlots  = 1024
	maxKeptBytes = 2 << 10
)

// Parser keeps the results of Parse for recent texts, because parsing takes longer than the rest
// of a hit. The zero value is ready to use, and it is safe for concurrent use.
type Parser struct {
	slots [parserSlots]atomic.Pointer[Text] // by the hash of the text
}

// Parse is like the function [Parse].
func (p *Parser) Parse(sql string) Text {
	if len(sql) > maxKeptBytes {
		return Parse(sql)
	}
	slot := &p.slots[xxhash.Sum64String(sql)%parserSlots]
	if last := slot.Load(); last != nil && last.sql == sql {
		return *last
	}
	sql = strings.Clone(sql) // it may be a part of a far longer text
	text := Parse(sql)
	slot.Store(&text)
	return text
}
