package main

import (
	"fmt"
	"slices"
	"strings"
)

// sharedShop is p2pcache's shop without local caches.
const sharedShop = "p2pcache-shared"

// shopTitles name the benchmarks that compare shops with rueidis.
var shopTitles = map[string]string{
	"Shop":        "pages",
	"DelayedShop": "pages, 0.5 ms rtt",
	"SharedRows":  "shared",
}

const rueidisCaption = "Each ratio is our figure divided by that of the faster shop with rueidis: " +
	"first p2pcache, then `p2pcache-shared`, which does not use `Local`.\n" +
	"More throughput is better, and more queries are worse.\n\n"

func isRueidis(system string) bool { return strings.HasPrefix(system, "rueidis") }

// fasterRueidis returns the unencrypted shop with rueidis that has the highest throughput in a row,
// or "".
func (t *table) fasterRueidis(row []string) string {
	faster, highest := "", 0.0
	for _, system := range t.systems {
		rate, _ := t.median(row, system)
		if isRueidis(system) && !strings.HasSuffix(system, encryptedSuffix) && rate > highest {
			faster, highest = system, rate
		}
	}
	return faster
}

// rueidisSection is againstRueidis below a heading.
func rueidisSection(tables []*table) string {
	text := againstRueidis(tables)
	if text == "" {
		return ""
	}
	return "\n### Against rueidis\n\n" + text
}

// againstRueidis returns a table that compares both of p2pcache's shops with the faster shop with
// rueidis. It returns "" if the results have no such comparison.
func againstRueidis(tables []*table) string {
	var lines string
	for _, rates := range tables {
		title, isShop := shopTitles[rates.benchmark]
		if !isShop || rates.unit != "ops/s" {
			continue
		}
		queries := find(tables, rates.benchmark, "queries/1000")
		stale := find(tables, rates.benchmark, "old-pages/million")
		for _, row := range rates.rows {
			rival := rates.fasterRueidis(row)
			if rival == "" {
				continue
			}
			last := len(row) - 1
			reads := strings.Join(append([]string{title}, row[:last]...), " ")
			lines += line([]string{reads, row[last], rival}, []string{
				rates.oursTo(row, rival),
				queries.oursTo(row, rival),
				stale.staleReads(row, baseline) + ", " + stale.staleReads(row, sharedShop),
				stale.staleReads(row, rival),
			})
		}
	}
	if lines == "" {
		return ""
	}
	labels := []string{"reads", "updates", "rival"}
	figures := []string{"throughput", "queries per request (less is better)", "stale reads per million", "rival's"}
	return rueidisCaption + header(labels, figures) + lines
}

// secondShopRun returns a sentence with the ratios of the benchmark EncryptedShop, which also runs
// the shop without encryption. It returns "" if that has no results.
func secondShopRun(tables []*table) string {
	rates := find(tables, "EncryptedShop", "ops/s")
	var ratios []string
	for _, row := range rates.rows {
		ours, _ := rates.median(row, baseline)
		theirs, _ := rates.median(row, rates.fasterRueidis(row))
		ratios = append(ratios, fmt.Sprintf("%.2f× with %s updates", ours/theirs, row[0]))
	}
	if len(ratios) == 0 {
		return ""
	}
	return "Runs differ: in [a later one](benchmarks/encryptedshop.md), the throughput with `Local` was " +
		strings.Join(ratios, ", ") + ".\n"
}

// find returns an empty table if the results do not have the one that is wanted.
func find(tables []*table, benchmark, unit string) *table {
	i := slices.IndexFunc(tables, func(t *table) bool {
		return t.benchmark == benchmark && t.unit == unit
	})
	if i < 0 {
		return &table{}
	}
	return tables[i]
}

// oursTo returns the ratios of both of p2pcache's shops to a rival. They have two decimals, because
// a limit such as 1.25 cannot be read from one.
func (t *table) oursTo(row []string, rival string) string {
	theirs, _ := t.median(row, rival)
	ratios := each([]string{baseline, sharedShop}, func(system string) string {
		ours, ok := t.median(row, system)
		if !ok || theirs == 0 {
			return "–"
		}
		return fmt.Sprintf("%.2f×", ours/theirs)
	})
	return strings.Join(ratios, ", ")
}
