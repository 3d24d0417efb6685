package origin

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/p2pcache/p2pcache/node"
)

// chain is a reply, followed by the redirects that have led to it. Each of them limits how its
// result may be cached, and the strictest limit counts. Values and objects share these rules.
type chain []hop

// hop is one response of a chain.
type hop struct {
	exchange
	fresh freshness
	group node.Times // they apply where the response sets no time
}

type timesKey struct{}

// WithTimes returns the context for a load of a group with these times. After redirects, they apply
// to each response that has none of its own. They come with the load because a reload may change
// them and keep the origin.
func WithTimes(ctx context.Context, times node.Times) context.Context {
	return context.WithValue(ctx, timesKey{}, times)
}

// chainOf returns the chain of a reply, whose exchange is e. It leaves out the permanent redirects
// that set no limit. A reply that is alone keeps an unlimited freshness, so the node applies the
// group's TTL.
func (s service) chainOf(reply *http.Response, e exchange) chain {
	group, _ := reply.Request.Context().Value(timesKey{}).(node.Times)
	ttl := unlimited
	if group.TTL > 0 {
		ttl = freshness(group.TTL)
	}
	c := chain{{e, e.freshness(s.cfg.Heuristic), group}}
	for r := reply.Request.Response; r != nil; r = r.Request.Response {
		redirect := newExchange(r.Header, e.asked, e.read)
		h := hop{redirect, redirect.freshness(0), group}
		if r.StatusCode == http.StatusMovedPermanently || r.StatusCode == http.StatusPermanentRedirect {
			h.fresh = h.fresh.or(ttl)
		} else { // RFC 9110, section 15.1
			h.fresh = h.fresh.or(doNotKeep)
		}
		if h.fresh != unlimited || h.stale() != groupStale {
			c = append(c, h)
		}
	}
	switch {
	case len(c) == 1:
	case !s.isNotFound(reply.StatusCode):
		c[0].fresh = c[0].fresh.or(ttl)
	case group.NegativeTTL > 0:
		c[0].fresh = c[0].fresh.or(freshness(group.NegativeTTL))
	default:
		c[0].fresh = c[0].fresh.or(doNotKeep)
	}
	return c
}

// freshness returns how long the result may be used.
func (c chain) freshness() freshness {
	f := unlimited
	for _, h := range c {
		f = min(f, h.fresh)
	}
	return f
}

// stale returns for how long the result may be used after that.
func (c chain) stale() node.Stale {
	if c.freshness() == doNotKeep {
		return node.Stale{}
	}
	return node.Stale{
		WhileRefreshed: c.staleTime(func(s node.Stale) time.Duration { return s.WhileRefreshed }),
		IfError:        c.staleTime(func(s node.Stale) time.Duration { return s.IfError }),
	}
}

// staleTime returns one field of stale. The group's time applies to a response without its own. If
// no response has one, the result is asGroup, so a reload also affects what is already cached.
func (c chain) staleTime(field func(node.Stale) time.Duration) time.Duration {
	shortest, isExplicit := time.Duration(unlimited), false
	for _, h := range c {
		allowed := field(h.stale())
		if allowed == asGroup {
			allowed = field(node.Stale{WhileRefreshed: h.group.StaleFor, IfError: h.group.StaleIfError})
		} else {
			isExplicit = true
		}
		// A response may still be fresh when the result expires.
		stillFresh := min(time.Duration(h.fresh-c.freshness()), maxDeltaSeconds*time.Second)
		shortest = min(shortest, stillFresh+min(allowed, maxDeltaSeconds*time.Second))
	}
	if !isExplicit {
		return asGroup
	}
	return shortest
}

// isPrivate reports whether the result is meant for one client only (RFC 9111, section 4).
func (c chain) isPrivate() bool {
	return slices.ContainsFunc(c, func(h hop) bool { return h.control.forbidStoring() })
}

// restrictions are the directives that apply to a result if any response of its chain has them.
var restrictions = []string{"private", "no-store", "no-cache", "must-revalidate", "proxy-revalidate", "no-transform"}

// cacheControl returns a Cache-Control that gives clients the limits of all responses. Its times
// count from now.
func (c chain) cacheControl() string {
	var parts []string
	for _, name := range restrictions {
		if c.hasAny(name) {
			parts = append(parts, name)
		}
	}
	shared, private := c.freshness(), c.privateFreshness()
	switch {
	case private == doNotKeep && !c.hasAny("no-cache"):
		parts = append(parts, "no-cache")
	case private == doNotKeep:
	case private != unlimited:
		parts = append(parts, deltaSeconds("max-age", time.Duration(private)))
	}
	if shared == doNotKeep || shared == unlimited {
		return strings.Join(parts, ", ")
	}
	if shared != private || c.hasAny("s-maxage") {
		parts = append(parts, deltaSeconds("s-maxage", time.Duration(shared)))
	}
	stale := c.stale()
	if stale.WhileRefreshed > 0 {
		parts = append(parts, deltaSeconds("stale-while-revalidate", stale.WhileRefreshed))
	}
	if stale.IfError > 0 {
		parts = append(parts, deltaSeconds("stale-if-error", stale.IfError))
	}
	return strings.Join(parts, ", ")
}

// privateFreshness is freshness for a browser. That ignores s-maxage, and may keep what is private.
func (c chain) privateFreshness() freshness {
	f := unlimited
	for _, h := range c {
		life, ok := h.lifetime("max-age")
		if ok && !h.forbidReuse() {
			f = min(f, freshness(max(0, life-h.age())))
		} else {
			f = min(f, h.fresh)
		}
	}
	return f
}

// hasAny reports whether any response has one of the directives.
func (c chain) hasAny(names ...string) bool {
	return slices.ContainsFunc(c, func(h hop) bool { return h.control.hasAny(names...) })
}

func deltaSeconds(directive string, d time.Duration) string {
	return fmt.Sprintf("%s=%d", directive, d/time.Second)
}
