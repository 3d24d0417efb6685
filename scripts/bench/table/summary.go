package main

import (
	"errors"
	"fmt"
	"slices"
)

const (
	sharedShop = "p2pcache-shared" // has no local caches
	noCache    = "no-cache"
	staleReads = "stale-reads/million"

	productionLabel = "%s, %s members, RTT %s, workload %s"
	blogLabel       = "%s, %s writes, %s load"
)

var shopRivals = []string{"rueidis", "go-redis-csc", "go-redis-cache", "go-redis-tinylfu"}

// summary makes the figures of benchmarks.md and of the README.
type summary struct {
	tables  []*table // of all benchmarks
	shown   []*table // those that find has returned
	missing error
}

// find returns a table. If there is none, it returns an empty one and sets s.missing.
func (s *summary) find(benchmark, unit string) *table {
	for _, t := range s.tables {
		if t.benchmark == benchmark && t.unit == unit {
			s.shown = append(s.shown, t)
			return t
		}
	}
	s.missing = errors.Join(s.missing, fmt.Errorf("no results of %s in %s", benchmark, unit))
	return &table{}
}

// sections returns the generated parts of benchmarks.md, by the names of their markers.
func (s *summary) sections() map[string]string {
	sections := map[string]string{
		"shop":             s.shop(p2pcache),
		"shared shop":      s.shop(sharedShop),
		"stale reads":      s.staleReads(),
		"hits":             s.hits(),
		"blog gains":       s.blogGains(),
		"blog costs":       s.blogCosts(),
		"postgres":         s.postgres(),
		"production":       s.production(),
		"production costs": s.productionCosts(),
		"remote":           s.remote(),
		"local":            s.local(),
		"misses":           s.misses(),
		"encryption":       s.encryption(),
		"encrypted shop":   s.encryptedShop(),
	}
	sections["measured"] = s.measured() // last, because it describes the others
	return sections
}

func (s *summary) measured() string {
	first := s.find("Shop", "ops/s")
	differs := func(t *table) bool { return t.commit != first.commit || t.cpu != first.cpu }
	if slices.ContainsFunc(s.shown, differs) {
		return "**The figures are not all from one commit and one CPU.** Each results file names its own.\n"
	}
	return fmt.Sprintf("All figures on this page are from commit %s, on one machine: %s.\n", first.commit, first.cpu)
}

// part is the rows of one benchmark in a table of several.
type part struct{ benchmark, label string }

// compare returns a table of a system's throughput, divided by that of each rival.
func (s *summary) compare(unit, system string, rivals []string, parts ...part) string {
	text := header([]string{"workload"}, rivals)
	for _, p := range parts {
		t := s.find(p.benchmark, unit)
		text += lines(t.rows, p.label, throughputs(t, system, rivals...))
	}
	return text
}

func (s *summary) shop(system string) string {
	return s.compare("ops/s", system, shopRivals,
		part{"Shop", "pages, %s updates"},
		part{"DelayedShop", "pages, %s updates, RTT 0.5ms"},
		part{"Bestsellers", "pages with bestsellers, %s updates"},
		part{"SharedRows", "%s, %s updates"})
}

// stalePages is a column with the stale reads of the shop whose throughput the summaries show.
func (s *summary) stalePages(system string) column {
	return column{system, func(row []string) string {
		variant := fasterVariant(s.find("Shop", "ops/s"), row, system)
		return medians(s.find("Shop", staleReads), variant, count).text(row)
	}}
}

func (s *summary) staleReads() string {
	columns := []column{s.stalePages(p2pcache).titled("with `Local`"), s.stalePages(sharedShop).titled("without `Local`")}
	for _, rival := range shopRivals {
		columns = append(columns, s.stalePages(rival))
	}
	return grid("workload", [][]string{{"1%"}, {"10%"}}, "pages, %s updates", columns...)
}

func (s *summary) hits() string {
	t := s.find("MemoHit", "sec/hit")
	return grid("value", [][]string{{"row"}, {"list"}}, "a %s",
		medians(t, p2pcache, nanoseconds).titled("with `Local`"),
		medians(t, sharedShop, nanoseconds).titled("without `Local`"))
}

var blogParts = []part{{"Blog", blogLabel}, {"DelayedBlog", blogLabel + ", RTT 0.5ms"}}

func (s *summary) blogGains() string {
	// At a fixed rate, both blogs have the same throughput.
	isFixedRate := func(row []string) bool { return !slices.Contains(row, "full") }
	text := header([]string{"workload"}, []string{"SELECTs served from the cache", "throughput"})
	for _, p := range blogParts {
		rates := s.find(p.benchmark, "ops/s")
		rows := slices.DeleteFunc(slices.Clone(rates.rows), isFixedRate)
		text += lines(rows, p.label, []column{
			medians(s.find(p.benchmark, "served-%"), p2pcache, percent),
			ratios(rates, p2pcache, noCache),
		})
	}
	return text
}

func (s *summary) blogCosts() string {
	text := header([]string{"workload"}, []string{"database CPU time", "application CPU time", "median write latency"})
	for _, p := range blogParts {
		database := s.find(p.benchmark, "db-cpu-sec/op")
		text += lines(database.rows, p.label, []column{
			ratios(database, p2pcache, noCache),
			ratios(s.find(p.benchmark, "app-cpu-sec/op"), p2pcache, noCache),
			ratios(s.find(p.benchmark, "write-p50-sec"), p2pcache, noCache),
		})
	}
	return text
}

const postgresText = `- A commit reaches all members of an idle cluster in %s (p99). Until then, reads can be stale.
- With the triggers, an UPDATE of one row takes %s the database CPU time that it takes without them.
- With 1 %% updates, the shop has %s the throughput that it has with explicit invalidation, and %s stale reads per million requests.
- If it waits for the invalidation after each update, it has %s that throughput, and no stale reads.
`

func (s *summary) postgres() string {
	rates := s.find("PgmemoShop", "ops/s")
	updates := []string{"1%"}
	return fmt.Sprintf(postgresText,
		medians(s.find("Invalidation", "p99-sec"), p2pcache, milliseconds).text([]string{"commit"}),
		ratios(s.find("WatchedWrite", "cpu-sec/op"), p2pcache, "unwatched").text([]string{"UPDATE"}),
		ratios(rates, "pgmemo", p2pcache).text(updates),
		medians(s.find("PgmemoShop", staleReads), "pgmemo", count).text(updates),
		ratios(rates, "pgmemo-sync", p2pcache).text(updates))
}

func (s *summary) production() string {
	rivals := []string{"rueidis", "go-redis-csc", "memcached", "groupcache"}
	return s.compare("ops/s", p2pcache, rivals, part{"Production", productionLabel})
}

func (s *summary) productionCosts() string {
	cpu := s.find("Production", "cpu-sec/op")
	latency := s.find("Production", "p99-sec")
	return grid("workload", cpu.rows, productionLabel,
		ratios(cpu, p2pcache, "rueidis").titled("CPU time, rueidis"),
		ratios(cpu, p2pcache, "memcached").titled("CPU time, memcached"),
		ratios(latency, p2pcache, "rueidis").titled("p99, rueidis"),
		ratios(latency, p2pcache, "memcached").titled("p99, memcached"))
}

func (s *summary) remote() string {
	rivals := []string{"groupcache", "rueidis", "go-redis", "go-redis-pipelined", "memcached"}
	return s.compare("sec/op", p2pcache, rivals,
		part{"RemoteGet", "get %s, concurrency %s"},
		part{"RemoteGetMany", "get 100 small values, concurrency %s"},
		part{"ObjectStore", "get many large values, concurrency %s"},
		part{"RemoteSet", "set 100B, concurrency %s"})
}

func (s *summary) local() string {
	rivals := []string{"groupcache", "otter", "otter-ttl", "theine", "ristretto", "freecache", "bigcache"}
	return s.compare("sec/op", p2pcache, rivals,
		part{"Get", "group: get, concurrency %s"},
		part{"Store", "store: %s, concurrency %s"})
}

// misses has a row for each case of misses, writes and servers, and each system beside it.
func (s *summary) misses() string {
	const cpu, serverCPU = "cpu-sec/key", "server-cpu-sec/key"
	text := header([]string{"workload", "other system"}, []string{"ratio"})
	for _, p := range []struct{ benchmark, unit, label string }{
		{"LocalMiss", cpu, "1 member: cold `%s`, %s context"},
		{"MemoMiss", cpu, "%s members: cold `%s`, concurrency %s"},
		{"MemoMemory", "B/entry", "3 members: memory of %s `memo` entries after read %s"},
		{"ManyRows", cpu, "3 members: `memo.Get` among %s cached rows"},
		{"Remove", cpu, "%s members: `%s`, batch size %s"},
		{"ReplicatedSet", cpu, "%s members: `Group.Set` with 2 replicas, concurrency %s"},
		{"Server", serverCPU, "3 servers: HTTP %s, concurrency %s"},
	} {
		t := s.find(p.benchmark, p.unit)
		for _, row := range t.rows {
			for _, system := range t.systems {
				if ratio, ok := t.ratio(row, p2pcache, system); ok && system != p2pcache {
					text += line([]string{labelOf(p.label, row), system}, []string{times(ratio)})
				}
			}
		}
	}
	return text
}

func (s *summary) encryption() string {
	cpu := s.find("EncryptedGet", "cpu-sec/op")
	return grid("workload", cpu.rows, "get %s, concurrency %s",
		ratios(cpu, "encrypted", p2pcache).titled("with a secret"),
		ratios(cpu, "certificates", p2pcache).titled("with certificates"))
}

func (s *summary) encryptedShop() string {
	rates := s.find("EncryptedShop", "ops/s")
	columns := throughputs(rates, "p2pcache-encrypted", p2pcache, "rueidis-encrypted")
	return grid("workload", rates.rows, "pages, %s updates",
		columns[0].titled("p2pcache without encryption"),
		columns[1].titled("rueidis with TLS"))
}

// readmeText takes the table of the shop, and the ratios to memcached, groupcache and Redis.
const readmeText = `Three instances of a shop cache pages from PostgreSQL, and 1 %% of the requests are updates. A stale read misses a finished update.

%s
From three members, a memcached client gets only %s or %s the throughput of memcached in two workloads that mostly read, and %s in one
that mostly writes.
Concurrent gets between members have %s the throughput of groupcache for values of 100 B, and %s for 1 MiB.
A miss takes %s the CPU time of groupcache on one member. In a typed cache on three members, it takes %s that of a GET and a SET in Redis.
`

func (s *summary) readme() string {
	memcached := throughputs(s.find("Production", "ops/s"), p2pcache, "memcached")[0]
	groupcache := throughputs(s.find("RemoteGet", "sec/op"), p2pcache, "groupcache")[0]
	return fmt.Sprintf(readmeText, s.readmeShop(),
		memcached.text([]string{"protocol", "3", "0ms", "52"}),
		memcached.text([]string{"protocol", "3", "0ms", "29"}),
		memcached.text([]string{"protocol", "3", "0ms", "12"}),
		groupcache.text([]string{"100B", "64"}),
		groupcache.text([]string{"1MiB", "64"}),
		ratios(s.find("LocalMiss", "cpu-sec/key"), p2pcache, "groupcache").text([]string{"Group.Get", "background"}),
		ratios(s.find("MemoMiss", "cpu-sec/key"), p2pcache, "rueidis").text([]string{"3", "memo.Get", "1"}))
}

func (s *summary) readmeShop() string {
	rates := s.find("Shop", "ops/s")
	row := []string{"1%"}
	text := header([]string{"cache"}, []string{"requests per second", "stale reads per million"})
	for _, shop := range []struct{ system, label string }{
		{sharedShop, "p2pcache, with the default settings"},
		{"rueidis", "Redis, with the client-side cache of the Go client rueidis"},
		{"go-redis-csc", "Redis, with the client-side cache and pipelining of go-redis"},
		{"go-redis-cache", "Redis, with the library go-redis/cache"},
		{"go-redis-tinylfu", "the same, and each instance keeps pages for a minute"},
	} {
		rate := medians(rates, fasterVariant(rates, row, shop.system), rounded)
		text += line([]string{shop.label}, []string{rate.text(row), s.stalePages(shop.system).text(row)})
	}
	return text
}
