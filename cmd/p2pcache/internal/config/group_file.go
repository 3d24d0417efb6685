package config

import (
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/pflag"
	"go.yaml.in/yaml/v3"

	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/mistake"
	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/origin"
	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/sanitize"
	"github.com/p2pcache/p2pcache/internal/pages"
	"github.com/p2pcache/p2pcache/internal/setting"
)

// Keys of the file. groups and origin are mappings. group is a list of texts in the form that
// --group takes.
const (
	GroupKey  = "group"
	groupsKey = "groups"
	OriginKey = "origin"
)

// originOptions lists the keys of an origin's mapping, for messages.
const originOptions = "url, headers, timeout, retries, retry-budget, revalidate, heuristic, proxy, redirect-hosts, not-found, slashes, query, " +
	"tls-ca, tls-cert, tls-key, tls-server-name, endpoint, region, path-style"

// fillGroups reads groups, which maps names to mappings of options. If a flag or a variable gives
// groups, they replace all of these.
func (s *Settings) fillGroups(flags *pflag.FlagSet, path string, e entry) []error {
	r := fileReader{path: path, unused: flags.Changed(GroupKey)}
	groups := r.groups(e)
	if len(r.errs) == 0 && !r.unused {
		s.groups = groups
	}
	return r.errs
}

// checkGroupKeys refuses a file that has both group and groups, because some of the groups would be
// lost.
func checkGroupKeys(path string, entries []entry) error {
	first := ""
	for _, e := range entries {
		switch {
		case e.key != GroupKey && e.key != groupsKey:
		case first == "":
			first = e.key
		default:
			return mistake.Errorf("%s:%d: %s: cannot be combined with the setting %q; define all groups under one of the two", path, e.line, e.key, first)
		}
	}
	return nil
}

// fillOrigin reads origin in the form of a mapping.
func (s *Settings) fillOrigin(flags *pflag.FlagSet, path string, e entry) []error {
	r := fileReader{path: path, unused: flags.Changed(OriginKey)}
	config := r.origin(e)
	if len(r.errs) == 0 && !r.unused {
		s.origin, s.originOptions, s.originTexts = config.Spec, config, r.texts
		s.sources[OriginKey] = fmt.Sprintf("%s:%d: %s", path, e.line, e.key)
	}
	return r.errs
}

// fileReader reads mappings of a file and collects the errors.
type fileReader struct {
	path string
	errs []error
	read int // size of the keys and values that were read so far, in bytes

	// unused is true if a flag or a variable replaces what is read. Its URLs need no variables
	// then.
	unused bool

	// texts are the values that were read so far, without passwords.
	texts []pages.Setting
}

func (r *fileReader) fail(e entry, err error) {
	if err != nil && len(r.errs) <= maxProblems {
		r.errs = append(r.errs, mistake.Errorf("%s:%d: %s: %w", r.path, e.line, sanitize.URL(e.key), err))
	}
}

// options returns the entries of a mapping whose keys are names of options.
func (r *fileReader) options(e entry, want string) []entry {
	return r.entries(e, want, func(key string) string { return withoutValue(setting.Name(key)) })
}

// named returns the entries of a mapping whose keys are names that the user has chosen.
func (r *fileReader) named(e entry, want string) []entry {
	return r.entries(e, want, strings.TrimSpace)
}

// entries returns the entries of a mapping. Each key is preceded by the keys of its parents.
func (r *fileReader) entries(e entry, want string, name func(string) string) []entry {
	value := resolveAlias(e.value)
	if value.Kind != yaml.MappingNode {
		r.fail(e, errors.New("must be "+want))
		return nil
	}
	for _, n := range value.Content {
		r.read += len(e.key) + len(n.Value) + entryCost/2
	}
	if r.read > maxRead {
		r.fail(e, errors.New("the file is too large after expanding YAML aliases; use fewer or smaller aliases"))
		return nil
	}
	entries, err := entriesOf(value, name)
	if err != nil {
		r.fail(e, err)
	}
	for i := range entries {
		entries[i].key = e.key + "." + entries[i].key
	}
	return entries
}

// ownKey returns the entry's key without those of its parents.
func (e entry) ownKey(parent entry) string { return strings.TrimPrefix(e.key, parent.key+".") }

func resolveAlias(n *yaml.Node) *yaml.Node {
	if n.Kind == yaml.AliasNode {
		return n.Alias
	}
	return n
}

// scalar returns the text of an entry as it is written.
func (r *fileReader) scalar(e entry) (string, bool) {
	value := resolveAlias(e.value)
	if value.Kind != yaml.ScalarNode || value.Tag == "!!null" {
		r.fail(e, errors.New("must be a single value"))
		return "", false
	}
	r.record(e, value.Value)
	return value.Value, true
}

// expanded returns the value of an entry with its variables filled in. It must hold no credentials,
// because it is recorded so.
func (r *fileReader) expanded(e entry) (filled, bool) {
	written, ok := r.scalar(e)
	if !ok {
		return filled{}, false
	}
	v, err := expand(written)
	r.fail(e, err)
	r.read += max(0, len(v.text)-len(written))
	r.texts[len(r.texts)-1].Value = sanitize.Argument(v.text)
	return v, err == nil
}

// spec reads the URL of an origin into c. It is recorded as it is written, because a variable in it
// may hold credentials.
func (r *fileReader) spec(e entry, c *origin.Config) {
	written, _ := r.scalar(e)
	c.Spec = foldWords(written, originWords)
	if r.unused {
		return
	}
	v, err := expand(written)
	if r.fail(e, err); err == nil && v.text != written {
		r.read += max(0, len(v.text)-len(written))
		c.Spec, c.Written, c.Variables = foldWords(v.text, originWords), written, v.used
	}
}

// record adds the value of an entry to texts.
func (r *fileReader) record(e entry, text string) {
	r.texts = append(r.texts, pages.Setting{Name: e.key, Value: sanitize.Argument(text), Source: fmt.Sprintf("%s:%d", r.path, e.line)})
}

func (r *fileReader) groups(e entry) (groups []groupSetting) {
	all := r.named(e, "a mapping of groups, such as pages: {size: 64MiB}")
	if len(all) > maxGroups {
		r.fail(e, errTooManyGroups)
		return nil
	}
	for _, group := range all {
		r.texts = nil
		g := r.group(group, group.ownKey(e))
		g.texts = r.texts
		groups = append(groups, g)
	}
	return groups
}

// group reads a group, which is a mapping of options or only what --group takes after the name.
func (r *fileReader) group(e entry, name string) groupSetting {
	g := groupSetting{Name: name, source: fmt.Sprintf("%s:%d: %s", r.path, e.line, e.key)}
	if value := resolveAlias(e.value); value.Kind == yaml.ScalarNode && value.Tag != "!!null" {
		if v, ok := r.expanded(e); ok {
			r.fail(e, v.used.HideError(g.set(v.text)))
		}
		return g
	}
	before := len(r.errs)
	options := r.options(e, "a size or a mapping of options, such as {size: 64MiB, ttl: 5m}")
	sized := len(r.errs) > before
	for _, option := range options {
		key := option.ownKey(e)
		if key == OriginKey {
			g.origin = new(r.origin(option))
			continue
		}
		// An unknown option may be a misspelt size, which is one mistake and not two.
		sized = sized || key == "size" || !slices.Contains(setting.SplitList(groupOptions), key)
		if v, ok := r.expanded(option); ok {
			r.fail(option, setFileOption(&g, key, v))
		}
	}
	if !sized {
		r.fail(e, errors.New("missing size; set the group's memory limit, such as size: 64MiB"))
	}
	return g
}

func setFileOption(g *groupSetting, key string, v filled) error {
	names := append([]string{"size", OriginKey}, setting.SplitList(groupOptions)...)
	if !slices.Contains(names, key) {
		return unknownName("option", key, names)
	}
	return v.explain(g.setOption(key, v.text))
}

// origin reads an origin, which is a mapping or only a spec.
func (r *fileReader) origin(e entry) (c origin.Config) {
	if resolveAlias(e.value).Kind == yaml.ScalarNode {
		r.spec(e, &c)
		return c
	}
	for _, option := range r.options(e, origin.Specs+", or a mapping with url") {
		switch key := option.ownKey(e); {
		case key == "url":
			r.spec(option, &c)
		case key == "proxy": // the origin fills in the variables of proxy, endpoint, headers and tls-*
			c.Proxy, _ = r.scalar(option)
		case key == "endpoint":
			c.Endpoint, _ = r.scalar(option)
		case key == "headers":
			c.Headers = r.headers(option)
		case key == "tls-ca":
			c.TLS.CA = r.tlsOption(option)
		case key == "tls-cert":
			c.TLS.Cert = r.tlsOption(option)
		case key == "tls-key":
			c.TLS.Key = r.tlsOption(option)
		case key == "tls-server-name":
			c.TLS.ServerName = r.tlsOption(option)
		case key == "redirect-hosts":
			c.RedirectHosts = r.hosts(option)
		case key == "not-found":
			c.NotFound = r.statuses(option)
		case !slices.Contains(setting.SplitList(originOptions), key):
			r.fail(option, unknownName("option", key, setting.SplitList(originOptions)))
		default:
			if v, ok := r.expanded(option); ok {
				r.fail(option, v.explain(setOriginOption(&c, key, v.text)))
			}
		}
	}
	if c.Spec == "" {
		r.fail(e, errors.New(`missing option "url"; set it to `+origin.Specs))
	}
	return c
}

// tlsOption reads a field of origin.TLS. An empty one would turn a protection off.
func (r *fileReader) tlsOption(e entry) string {
	text, ok := r.scalar(e)
	if !ok {
		return ""
	}
	if err := origin.CheckTLSOption(text); err != nil {
		r.fail(e, err)
		return ""
	}
	return text
}

func (r *fileReader) headers(e entry) map[string]string {
	headers := map[string]string{}
	for _, header := range r.named(e, "a mapping of HTTP headers, such as {Authorization: 'Bearer ${TOKEN}'}") {
		name := header.ownKey(e)
		if end := strings.IndexAny(name, ":= "); end >= 0 { // the rest is the value, often a credential
			header.key = e.key + "." + name[:end]
			r.fail(header, errors.New("invalid header name; write NAME: VALUE, with a space after the colon"))
			continue
		}
		if text, ok := r.scalar(header); ok {
			headers[name] = text
			r.texts[len(r.texts)-1].Value = sanitize.Hidden
		}
	}
	return headers
}

// list reads a list of texts, or a single one, with their variables filled in. It returns nil if it
// has failed.
func (r *fileReader) list(e entry, errWant error) (texts []string) {
	const maxItems = 100 // aliases may repeat a list
	items := []*yaml.Node{e.value}
	if value := resolveAlias(e.value); value.Kind == yaml.SequenceNode {
		items = value.Content
	}
	if len(items) == 0 || len(items) > maxItems {
		r.fail(e, errWant)
		return nil
	}
	for _, item := range items {
		v, err := expand(resolveAlias(item).Value)
		if err == nil && v.text == "" {
			err = errWant
		}
		if err != nil {
			r.fail(e, err)
			return nil
		}
		r.read += len(v.text)
		texts = append(texts, v.text)
	}
	return texts
}

// hosts reads a list of hosts, or a single one. The origin checks their form.
func (r *fileReader) hosts(e entry) []string {
	if value := resolveAlias(e.value); value.Kind == yaml.SequenceNode && len(value.Content) == 0 {
		r.record(e, "[]")
		return nil
	}
	hosts := r.list(e, errors.New("must be a list of hosts, such as [cdn.example.com, '*.example.net']"))
	r.record(e, "["+strings.Join(hosts, ", ")+"]")
	return hosts
}

// statuses reads a list of HTTP statuses, or a single one.
func (r *fileReader) statuses(e entry) (statuses []int) {
	errWant := errors.New("must be a list of HTTP status codes, such as [403, 404]")
	for _, text := range r.list(e, errWant) {
		status, err := setting.ParseInteger(text)
		if err != nil {
			r.fail(e, errWant)
			return nil
		}
		statuses = append(statuses, status)
	}
	r.record(e, strings.ReplaceAll(fmt.Sprint(statuses), " ", ", "))
	return statuses
}

func setOriginOption(c *origin.Config, key, value string) (err error) {
	switch key {
	case "timeout":
		c.Timeout, err = setting.ParsePositiveDuration(value)
	case "retries":
		c.Retries, err = parseRetries(value)
	case "retry-budget":
		c.RetryBudget, err = parseRetryBudget(value)
	case "revalidate":
		c.RevalidateBytes, err = parseRevalidate(value)
	case "heuristic":
		c.Heuristic, err = parsePart(value)
	case "slashes":
		c.Slashes = foldWords(value, []string{origin.KeepSlashes, origin.EncodeSlashes})
	case "query":
		c.Query = foldWords(value, []string{origin.RefuseQuery, origin.IgnoreQuery, origin.KeepQuery})
	case "region":
		c.Region = value
	case "path-style":
		c.PathStyle = new(false)
		*c.PathStyle, err = setting.ParseBool(value)
	}
	return err
}

// parseRetries parses the number of retries. For 0 it returns -1, because 0 in origin.Config means
// the default.
func parseRetries(text string) (int, error) {
	n, err := setting.ParseInteger(text)
	if err != nil || n < 0 || n > origin.MaxRetries {
		return 0, fmt.Errorf("must be an integer from 0 to %d", origin.MaxRetries)
	}
	if n == 0 {
		return -1, nil
	}
	return n, nil
}

// parseRetryBudget parses a part of the requests.
func parseRetryBudget(text string) (float64, error) {
	n, err := parsePart(text)
	if err != nil || n == 0 {
		return 0, errors.New("must be a percentage above 0% and up to 100%, such as 10%; to disable retries, set retries: 0")
	}
	return n, nil
}

// parsePart parses a part of something, such as 0.1 or 10%.
func parsePart(text string) (float64, error) {
	number, percent := strings.CutSuffix(text, "%")
	n, err := strconv.ParseFloat(strings.TrimSpace(number), 64)
	if percent {
		n /= 100
	}
	if err != nil || !(n >= 0 && n <= 1) {
		return 0, errors.New("must be a percentage from 0% to 100%, such as 10%")
	}
	return n, nil
}

// parseRevalidate parses a size. For 0 it returns -1, which means none.
func parseRevalidate(text string) (int64, error) {
	if text == "0" {
		return -1, nil
	}
	return parseMemorySize(text, 1<<40)
}
