package main

import (
	"fmt"
	"slices"
	"strings"
)

// encryptedSuffix ends the names of the shops whose traffic is encrypted.
const encryptedSuffix = "-encrypted"

// encryption returns the cost of encryption, for those of its benchmarks that have results.
func (s *selection) encryption() string {
	var parts []string
	if s.results["encryption"] != nil {
		parts = append(parts, s.encryptedGets())
	}
	if s.results["encryptedshop"] != nil {
		parts = append(parts, s.encryptedShop())
	}
	return strings.Join(parts, "\n")
}

func (s *selection) encryptedGets() string {
	cpu := s.pick("encryption", "EncryptedGet", "cpu-sec/op")
	rates := s.pick("encryption", "EncryptedGet", "ops/s")
	if s.missing != nil {
		return ""
	}
	text := "CPU time (less is better) and throughput of [a remote get](benchmarks/encryption.md), " +
		"relative to no encryption:\n\n"
	text += header(cpu.keys, []string{"secret", "certificates"})
	for _, row := range cpu.rows {
		text += line(row, each([]string{"encrypted", "certificates"}, func(system string) string {
			return exactTimes(cpu.ratio(row, system)) + ", " + exactTimes(rates.ratio(row, system))
		}))
	}
	return text
}

func (s *selection) encryptedShop() string {
	rates := s.pick("encryptedshop", "EncryptedShop", "ops/s")
	if s.missing != nil {
		return ""
	}
	const ours = baseline + encryptedSuffix
	text := "Throughput of [the shop with a secret](benchmarks/encryptedshop.md), relative to:\n\n"
	text += header(rates.keys, []string{"no secret", "rueidis", "rueidis with TLS"})
	for _, row := range rates.rows {
		var plain, encrypted []string
		for _, system := range rates.systems {
			switch {
			case !isRueidis(system):
			case strings.HasSuffix(system, encryptedSuffix):
				encrypted = append(encrypted, system)
			default:
				plain = append(plain, system)
			}
		}
		text += line(row, each([][]string{{baseline}, plain, encrypted}, func(rivals []string) string {
			return exactTimes(rates.toFastest(row, ours, rivals))
		}))
	}
	return text
}

// toFastest returns a system's throughput relative to the fastest of some rivals, as the median
// over the rounds. It returns false if they have no rounds in common.
func (t *table) toFastest(row []string, system string, rivals []string) (float64, bool) {
	ours := t.values[cell(row, system)]
	var medians []float64
	for _, rival := range rivals {
		theirs := t.values[cell(row, rival)]
		if len(theirs) == 0 || len(theirs) != len(ours) {
			continue
		}
		ratios := make([]float64, len(ours))
		for round := range ours {
			ratios[round] = ours[round] / theirs[round]
		}
		medians = append(medians, median(ratios))
	}
	if len(medians) == 0 {
		return 0, false
	}
	return slices.Min(medians), true
}

// exactTimes has two decimals, because a limit such as 1.4 cannot be read from one.
func exactTimes(ratio float64, measured bool) string {
	if !measured {
		return "–"
	}
	return fmt.Sprintf("%.2f×", ratio)
}
