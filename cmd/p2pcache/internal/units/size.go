// Package units parses sizes as people write them.
package units

import (
	"errors"
	"regexp"
	"strings"

	"github.com/dustin/go-humanize"

	"github.com/p2pcache/p2pcache/internal/setting"
)

// Sizes lists the units that are accepted, for messages and help.
const Sizes = "KiB, MiB, GiB or TiB, and KB, MB, GB or TB; a number alone is bytes"

// thousands matches a number whose commas separate thousands.
var thousands = regexp.MustCompile(`^\d{1,3}(,\d{3})+(\D|$)`)

// ParseSize parses a size in bytes, such as 64MiB, 64 MB, 1.5G, 1000000 or 1e+06.
func ParseSize(text string) (uint64, error) {
	text = setting.ExpandExponents(strings.TrimSpace(text))
	if strings.Contains(text, ",") && !thousands.MatchString(text) {
		return 0, errors.New("invalid comma in size; use a decimal point, as in 1.5GiB")
	}
	return humanize.ParseBytes(text)
}
