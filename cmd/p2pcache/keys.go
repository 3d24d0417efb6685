package main

import (
	"bufio"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/url"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/dustin/go-humanize/english"
	"github.com/spf13/cobra"

	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/keylist"
	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/keymerge"
	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/mistake"
	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/sanitize"
	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/terminal"
	"github.com/p2pcache/p2pcache/internal/pages"
	"github.com/p2pcache/p2pcache/node"
)

const keysHelp = `List the keys that have an unexpired value on any member, sorted and without duplicates. In an object group, list the objects.

Control characters and invalid UTF-8 are escaped, such as \n and \xff. A key that warm and rm would misread is quoted as in CSV.
-0 prints keys as they are, unless the output is a terminal.
--json prints one JSON object per line, with key or key_base64.

The scan is throttled so that it does not slow down Gets. Each member has one minute per page of its list, or --timeout if that is
longer. Keys that are written during the scan may be missing. If a member does not respond, the listing continues without it, and
the exit code is 1.

This command needs the cluster secret, unless it runs on the machine of a member without a client token. The token is not
sufficient.`

const (
	// keysBytes is the size of one page of all members together. A member's page has at least
	// minPageBytes, because each page takes a scan.
	keysBytes    = 32 << 20
	minPageBytes = 128 << 10

	minPageTimeout = time.Minute
)

// keysFlags are the flags of keys.
type keysFlags struct {
	prefix string
	null   bool
}

func newKeysCommand() *cobra.Command {
	var f keysFlags
	cmd := newLongClientCommand("keys", "GROUP", "List the cached keys of a group", f.run)
	cmd.SuggestFor = []string{"scan"}
	cmd.Long = keysHelp
	cmd.Example = "  p2pcache keys pages --prefix shop/\n" +
		"  p2pcache keys pages | grep draft | p2pcache rm pages --file -\n" +
		"  p2pcache keys pages -0 | p2pcache warm pages - -0 --server other:9999"
	cmd.Flags().StringVar(&f.prefix, "prefix", "", "list only keys that begin with `PREFIX`")
	cmd.Flags().BoolVarP(&f.null, "null", "0", false, "end each key with a NUL byte instead of a newline")
	return cmd
}

func (f *keysFlags) run(ctx context.Context, s *session) error {
	if f.null && s.json {
		return mistake.Errorf("keys: -0 and --json cannot be used together")
	}
	source := &keySource{session: s, prefix: f.prefix}
	err := s.withTimeout(ctx, func(ctx context.Context, s *session) error {
		ring, err := s.ring(ctx, nil)
		source.members = ring.Members
		return err
	})
	if err != nil {
		return fmt.Errorf("keys: %w", err)
	}
	out := newKeyPrinter(s, f.null)
	err = keymerge.Run(ctx, len(source.members), source.fetch, out.print)
	if err = cmp.Or(out.Flush(), err); errors.Is(err, context.Canceled) {
		return errors.New("keys: interrupted")
	}
	if err = cmp.Or(err, source.finish(), out.finish(s)); err != nil {
		return fmt.Errorf("keys: %w", err)
	}
	return nil
}

// keySource fetches the members' keys through the node of a session.
type keySource struct {
	*session
	prefix  string
	members []pages.Member

	mu       sync.Mutex // guards following
	hasGroup bool       // some member has it
	err      error      // of the node of the session
	failures []pages.Failure
}

// fetch is a keymerge.Fetch. The list of a member ends at its first failure.
func (k *keySource) fetch(ctx context.Context, member int, from []byte) (keys [][]byte, next []byte) {
	ctx, cancel := context.WithTimeout(ctx, max(k.timeout, minPageTimeout))
	defer cancel()
	name := k.members[member].Name
	var doc pages.Keys
	page, err := k.pages.Get(ctx, k.server, pages.KeysPath, url.Values{
		"member": {name}, "group": {k.args[0]}, "prefix": {k.prefix}, "from": {string(from)},
		"bytes": {strconv.Itoa(max(keysBytes/len(k.members), minPageBytes))},
	})
	if err = cmp.Or(err, page.Err()); err == nil {
		err = json.Unmarshal(page.Body, &doc)
	}
	if errors.Is(err, context.DeadlineExceeded) {
		err, doc.Error = nil, "request timed out"
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	k.hasGroup, k.err = k.hasGroup || doc.HasGroup, cmp.Or(k.err, err)
	if doc.Error != "" {
		k.failures = append(k.failures, pages.Failure{Member: name, Error: doc.Error})
	}
	return doc.Keys, doc.Next
}

// finish returns why the list is incomplete, or nil. No fetch may be running.
func (k *keySource) finish() error {
	printFailures(k.session, "keys: cannot list the keys of a member", k.failures)
	switch {
	case k.err != nil:
		return k.err
	case len(k.failures) > 0:
		return fmt.Errorf("the list is incomplete: %s did not return all keys", english.Plural(len(k.failures), "member", ""))
	case !k.hasGroup:
		return fmt.Errorf("%w %q", node.ErrUnknownGroup, k.args[0])
	}
	return nil
}

// keyPrinter prints keys in one of the formats.
type keyPrinter struct {
	*bufio.Writer
	group string
	json  *json.Encoder // nil without --json
	raw   bool          // keys are printed as they are, each with a zero byte

	inexact int // keys that cannot be read back from their lines
	omitted int // keys with a zero byte, which a reader would take for two other keys
}

func newKeyPrinter(s *session, null bool) *keyPrinter {
	out := s.cmd.OutOrStdout()
	p := &keyPrinter{Writer: bufio.NewWriter(out), group: s.args[0], raw: null && !terminal.IsTerminal(out)}
	if s.json {
		p.json = newJSONEncoder(p.Writer)
	}
	return p
}

func (p *keyPrinter) print(bytes []byte) (err error) {
	switch key := string(bytes); {
	case p.json != nil:
		err = p.json.Encode(keyOf(p.group, key))
	case p.raw && strings.Contains(key, "\x00"):
		p.omitted++
	case p.raw:
		_, err = p.WriteString(key + "\x00")
	default:
		line := sanitize.Line(key)
		if line != key || key == "" {
			p.inexact++
		}
		_, err = p.WriteString(keylist.Line(line) + "\n")
	}
	return err
}

// finish tells of the keys that the format could not hold.
func (p *keyPrinter) finish(s *session) error {
	if p.inexact > 0 {
		printWarnings(s.cmd, []string{fmt.Sprintf("keys: %s escaped or empty, so warm and rm cannot read this list exactly; use -0 or --json",
			english.Plural(p.inexact, "key is", "keys are"))})
	}
	if p.omitted > 0 {
		return fmt.Errorf("skipped %s containing a NUL byte; use --json to list all keys", english.Plural(p.omitted, "key", ""))
	}
	return nil
}
