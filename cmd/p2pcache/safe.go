package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"time"

	"github.com/dustin/go-humanize/english"

	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/sanitize"
	"github.com/p2pcache/p2pcache/internal/pages"
	"github.com/p2pcache/p2pcache/node"
)

const (
	// defaultWait is the time limit of members --wait if --timeout is not set.
	defaultWait = 5 * time.Minute

	// safePause is the time between two questions of members --wait. safeTimeout limits each: a
	// node may have to wait for silent members twice, and for an earlier question.
	safePause   = 200 * time.Millisecond
	safeTimeout = 15 * time.Second

	// mostNamed is how many reasons or groups a line names.
	mostNamed = 3
)

// finalError is an error that waiting does not help against.
type finalError struct{ error }

// Unwrap returns the error itself, so that its cause can be explained.
func (e finalError) Unwrap() error { return e.error }

// safety asks the node whether it is safe to stop a member. If expected is not 0, there must be at
// least so many members.
func (s *session) safety(ctx context.Context, expected int) (doc pages.Safety, err error) {
	page, err := s.pages.Get(ctx, s.server, pages.SafePath, nil)
	switch {
	case errors.Is(err, node.ErrUnproven):
		return doc, finalError{err}
	case err != nil:
		return doc, err
	case page.Code == http.StatusNotFound: // a program adds that API only once its member has started
		return doc, fmt.Errorf("%s is not a p2pcache member, or does not serve the admin API yet", page.Host)
	case page.Code == http.StatusUnauthorized:
		return doc, finalError{page.Err()}
	case page.Code != http.StatusOK:
		return doc, page.Err()
	}
	if err := json.Unmarshal(page.Body, &doc); err != nil {
		return doc, finalError{fmt.Errorf("%s is not a p2pcache member: invalid response: %w", page.Host, err)}
	}
	if doc.Members < expected {
		text := fmt.Sprintf("sees %d of %s", doc.Members, english.Plural(expected, "member", ""))
		doc.Safe, doc.Reasons = false, append(doc.Reasons, pages.Reason{Member: page.Host, Text: text})
	}
	return doc, nil
}

// awaitSafety asks until it is safe to stop a member, or limit has passed. It says what it waits
// for whenever that changes. The node need not be running yet.
func (s *session) awaitSafety(ctx context.Context, limit time.Duration, expected int) (pages.Safety, error) {
	waiting, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	for told := ""; ; {
		once, cancel := context.WithTimeout(waiting, safeTimeout)
		doc, err := s.safety(once, expected)
		cancel()
		if _, final := errors.AsType[finalError](err); final || doc.Safe {
			return doc, err
		}
		if why := s.whyWaiting(doc, err); why != told && (waiting.Err() == nil || told == "") {
			told = why
			printWarnings(s.cmd, []string{"waiting: " + why})
		}
		select {
		case <-time.After(safePause):
		case <-waiting.Done():
			if ctx.Err() != nil {
				return doc, fmt.Errorf("interrupted before it became safe to stop a member: %s", told)
			}
			return doc, fmt.Errorf("still not safe to stop a member after %v: %s; raise --timeout to wait longer", limit, told)
		}
	}
}

func (s *session) whyWaiting(doc pages.Safety, err error) string {
	switch {
	case errors.Is(err, context.DeadlineExceeded):
		return "no response from " + sanitize.URL(s.server)
	case err != nil:
		return s.explain(context.Background(), err).Error()
	}
	return reasonsOf(doc)
}

func reasonsOf(doc pages.Safety) string {
	texts := make([]string, len(doc.Reasons))
	for i, r := range doc.Reasons {
		texts[i] = r.Member + " " + r.Text
	}
	return firstOf(texts, "; ")
}

// firstOf joins the first texts, and says how many more there are.
func firstOf(texts []string, separator string) string {
	if more := len(texts) - mostNamed; more > 0 {
		return fmt.Sprintf("%s%sand %d more", strings.Join(texts[:mostNamed], separator), separator, more)
	}
	return strings.Join(texts, separator)
}

// printSafety says whether it is safe to stop a member; doc is nil if the node has not told. That
// goes to standard error, because scripts count the lines of the table.
func (s *session) printSafety(doc *pages.Safety) {
	lines := []string{"Safe to stop a member: all entries are on their owners and replicas."}
	switch {
	case doc == nil:
		lines[0] = "Cannot check for problems, or whether it is safe to stop a member: the request failed."
	case !doc.Safe:
		lines[0] = "Not safe to stop a member: " + reasonsOf(*doc) + "."
	case len(doc.Unreplicated) > 0:
		lines = append(lines, "A crash would still lose entries of these groups without replicas: "+firstOf(doc.Unreplicated, ", ")+".")
	}
	if doc != nil && doc.Safe && doc.MinMembers > 1 && doc.Members <= doc.MinMembers {
		lines = append(lines, fmt.Sprintf("After a stop, the remaining members would lose their quorum of %d (--min-members).", doc.MinMembers))
	}
	if doc != nil {
		lines = append(lines, unencryptedLines(doc.Unencrypted)...)
		lines = append(lines, unknownProblemsLines(doc.ClusterProblems)...)
	}
	for _, line := range lines {
		fmt.Fprintln(s.cmd.ErrOrStderr(), sanitize.Line(line))
	}
}
