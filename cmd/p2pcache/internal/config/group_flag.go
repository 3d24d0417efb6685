package config

import (
	"errors"
	"fmt"
	"math"
	"runtime/debug"
	"strings"
	"sync"
	"time"

	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/origin"
	"github.com/p2pcache/p2pcache/internal/pages"
	"github.com/p2pcache/p2pcache/internal/setting"
	"github.com/p2pcache/p2pcache/internal/sysmem"
	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/objects"
)

// groupSetting is one group, which --group writes as NAME=SIZE[,OPTION=VALUE]...
type groupSetting struct {
	Name   string
	Config node.GroupConfig // Load is not set
	Chunk  int              // the length of a chunk in a group of objects; otherwise 0
	origin *origin.Config   // nil if the group uses the origin of --origin
	source string           // where it was given; empty for --group
	texts  []pages.Setting  // the options as they were given; without a source for --group
}

// groupOptions lists the options that may follow the size, for messages and help.
const groupOptions = "ttl, jitter, negative-ttl, stale-for, stale-if-error, hot-ttl, replicas, load-timeout, soft-timeout, max-loads, max-key, max-value, refresh-ahead, expose-errors, chunk"

// GroupHelp explains the options.
const GroupHelp = `  ttl             default TTL, for values that come without one; 0: keep until evicted (default 0)
  jitter          shorten each loaded TTL by a random time up to this, so that keys do not expire together (default 0)
  negative-ttl    how long to cache "not found" results (default 0)
  stale-for       stale-while-revalidate: how long to serve an expired value while it is reloaded in the background (default 0)
  stale-if-error  how long to serve an expired value if reloading it fails or exceeds soft-timeout (default 0)
  soft-timeout    how long a Get waits before stale-if-error applies; the load continues (default: half of load-timeout)
  hot-ttl         maximum TTL of a near-cache copy; 0: disable the near cache (default: the value's TTL)
  refresh-ahead   reload a hot key in the background during this last fraction of its TTL; 0: never (default 0.1)
  replicas        number of members that store each key, including its owner (default 1)
  load-timeout    timeout of a load from the origin; for objects, an idle timeout (default 10s)
  max-loads       maximum concurrent loads on this member; further loads queue, and are shed under overload (default 256)
  max-key         maximum key length (default 4KiB)
  max-value       maximum value size (default 64MiB)
  expose-errors   include the origin's error messages in responses to clients (default false)
  chunk           make this an object group: serve objects of any size, loaded in chunks of this size, such as 2MiB (default: none)`

func parseGroup(text string) (groupSetting, error) {
	name, options, ok := strings.Cut(text, "=")
	name = strings.TrimSpace(name)
	if !ok || name == "" || strings.Contains(name, ",") {
		return groupSetting{}, fmt.Errorf("must be NAME=SIZE[,OPTION=VALUE]..., such as scores=64MiB,ttl=5m")
	}
	g := groupSetting{Name: name, texts: []pages.Setting{{Name: groupsKey + "." + name, Value: strings.TrimSpace(options)}}}
	return g, g.set(options)
}

// set sets the size and the options that follow it, as in 64MiB,ttl=5m.
func (g *groupSetting) set(text string) error {
	given := map[string]bool{}
	for option := range strings.SplitSeq("size="+text, ",") {
		key, value, _ := strings.Cut(option, "=")
		key, value = setting.Name(key), strings.TrimSpace(value)
		if key == "" && value == "" {
			continue
		}
		if given[key] {
			return fmt.Errorf("duplicate option %s in group %s", key, g.Name)
		}
		given[key] = true
		if err := g.setOption(key, value); err != nil {
			return fmt.Errorf("%s %q of group %s: %w", key, value, g.Name, err)
		}
	}
	return nil
}

func (g *groupSetting) setOption(key, value string) (err error) {
	switch c := &g.Config; key {
	case "size":
		c.MaxBytes, err = parseGroupSize(value)
	case "ttl":
		c.TTL, err = setting.ParseDuration(value)
	case "jitter":
		c.Jitter, err = setting.ParseDuration(value)
	case "negative-ttl":
		c.NegativeTTL, err = setting.ParseDuration(value)
	case "stale-for":
		c.StaleFor, err = setting.ParseDuration(value)
	case "stale-if-error":
		c.StaleIfError, err = setting.ParseDuration(value)
	case "soft-timeout":
		c.SoftTimeout, err = setting.ParsePositiveDuration(value)
	case "hot-ttl":
		c.HotTTL, err = parseHotTTL(value)
	case "replicas":
		c.Replicas, err = setting.ParseCount(node.MaxReplicas)(value)
	case "load-timeout":
		c.LoadTimeout, err = setting.ParsePositiveDuration(value)
	case "max-loads":
		c.MaxLoads, err = setting.ParseCount(math.MaxInt32)(value)
	case "max-key":
		c.MaxKeyBytes, err = ParseLength(value)
	case "max-value":
		c.MaxValueBytes, err = ParseLength(value)
	case "refresh-ahead":
		c.RefreshAhead, err = parseRefreshAhead(value)
	case "expose-errors":
		c.ExposeErrors, err = setting.ParseBool(value)
	case "chunk":
		g.Chunk, err = parseChunk(value)
	default:
		err = unknownName("option", key, setting.SplitList(groupOptions))
	}
	return err
}

// minChunk is the shortest chunk. A size without a unit, such as 2, is a mistake.
const minChunk = 1 << 10

func parseChunk(text string) (int, error) {
	n, err := parseSize(objects.MaxChunkBytes)(text)
	if err == nil && n < minChunk {
		err = errors.New("must be at least 1KiB, such as 2MiB")
	}
	return int(n), err
}

// parseHotTTL parses a duration. For 0 it returns -1, because 0 in node.GroupConfig means the
// default.
func parseHotTTL(text string) (time.Duration, error) {
	d, err := setting.ParseDuration(text)
	if err == nil && d == 0 {
		d = -1
	}
	return d, err
}

// parseRefreshAhead parses a part. For 0 it returns -1, because 0 in node.GroupConfig means the
// default.
func parseRefreshAhead(text string) (float64, error) {
	part, err := ParseNumber(0.5)(text)
	if err == nil && part == 0 {
		part = -1
	}
	return part, err
}

// ParseLength parses the length of a key or value.
func ParseLength(text string) (int, error) {
	n, err := parseSize(math.MaxInt32)(text)
	return int(n), err
}

// groupsFlag is the value of --group, which may be given more than once. In the environment,
// semicolons or line ends separate the groups, because commas separate their options.
type groupsFlag struct{ to *[]groupSetting }

// Set adds the groups in text.
func (f groupsFlag) Set(text string) error {
	groups := strings.FieldsFunc(text, func(r rune) bool { return r == ';' || r == '\n' })
	if len(groups) == 0 {
		return f.Append(text) // for its error
	}
	for _, one := range groups {
		if strings.TrimSpace(one) == "" {
			continue
		}
		if err := f.Append(one); err != nil {
			return err
		}
	}
	return nil
}

// Append adds one group.
func (f groupsFlag) Append(text string) error {
	g, err := parseGroup(text)
	if err != nil {
		return err
	}
	for _, other := range *f.to {
		if other.Name == g.Name {
			return fmt.Errorf("group %s is defined more than once", g.Name)
		}
	}
	if len(*f.to) == maxGroups {
		return errTooManyGroups
	}
	*f.to = append(*f.to, g)
	return nil
}

var errTooManyGroups = fmt.Errorf("cannot define more than %d groups; combine groups by using key prefixes, such as user:1 and page:1", maxGroups)

// Replace replaces all groups with those in texts, one for each text.
func (f groupsFlag) Replace(texts []string) error {
	*f.to = nil
	for _, text := range texts {
		if err := f.Append(text); err != nil {
			return err
		}
	}
	return nil
}

// GetSlice returns the names of the groups.
func (f groupsFlag) GetSlice() []string {
	var names []string
	for _, g := range *f.to {
		names = append(names, g.Name)
	}
	return names
}

// String returns the names of the groups.
func (f groupsFlag) String() string { return strings.Join(f.GetSlice(), ",") }

// Type returns the name of the argument in help texts.
func (f groupsFlag) Type() string { return "NAME=SIZE[,OPTION=VALUE]..." }

// parseGroupSize parses a size, or a percentage of the memory limit.
func parseGroupSize(text string) (int64, error) {
	text = strings.TrimSpace(text)
	if !strings.HasSuffix(text, "%") {
		return parseMemorySize(text, math.MaxInt64)
	}
	limit := min(debug.SetMemoryLimit(-1), systemLimit().Bytes)
	if limit == math.MaxInt64 {
		return 0, errors.New("cannot use a percentage because the memory limit is unknown; set GOMEMLIMIT, or use a size such as 64MiB")
	}
	part, err := parsePart(text)
	if size := int64(part * float64(limit)); err == nil && size > 0 {
		return size, nil
	}
	return 0, errors.New("must be a percentage of the memory limit above 0% and up to 100%, such as 50%")
}

// systemLimit is read once, so that a reload finds the same sizes.
var systemLimit = sync.OnceValue(sysmem.Read)
