package setting

import (
	"errors"
	"math"
	"regexp"
	"strconv"
	"strings"
	"time"
)

// DurationUnits lists the units that are accepted, for messages and help.
const DurationUnits = "ms, s, m, h, d or w; a number alone is seconds"

const day = 24 * time.Hour

// Longest replaces any longer duration that a user gives. It is about 100 years, so it can be added
// to the Unix time in nanoseconds, or to itself, without an overflow.
const Longest = 100 * 365 * day

// durationUnits are the names of units in lower case. A capital M alone is not among them, because
// others write months that way.
var durationUnits = unitsByName(map[time.Duration]string{
	time.Nanosecond:  "ns nanosecond nanoseconds",
	time.Microsecond: "us µs μs microsecond microseconds",
	time.Millisecond: "ms msec msecs millisecond milliseconds",
	time.Second:      "s sec secs second seconds",
	time.Minute:      "m min mins minute minutes",
	time.Hour:        "h hr hrs hour hours",
	day:              "d day days",
	7 * day:          "w week weeks",
})

// nextUnit is the unit of a number that follows another one without a unit of its own: 1h30.
var nextUnit = map[time.Duration]time.Duration{day: time.Hour, time.Hour: time.Minute, time.Minute: time.Second}

func unitsByName(names map[time.Duration]string) map[string]time.Duration {
	units := map[string]time.Duration{}
	for unit, all := range names {
		for name := range strings.FieldsSeq(all) {
			units[name] = unit
		}
	}
	return units
}

// durationPart matches a number with its unit, and the blanks around them.
var durationPart = regexp.MustCompile(`^\s*(\d+(?:\.\d*)?|\.\d+)\s*([\pLµ]*)\s*`)

var errDuration = errors.New("must be a duration such as 500ms, 30s or 1h30m (units: " + DurationUnits + ")")

// ParseDuration parses a duration of zero or more, such as 500ms, 10 min, 1h30 or 2 days. A number
// without a unit is in seconds. It returns at most Longest.
func ParseDuration(text string) (time.Duration, error) {
	var sum float64
	var last time.Duration // unit of the part before
	for rest := ExpandExponents(text); rest != "" || last == 0; {
		part := durationPart.FindStringSubmatch(rest)
		if part == nil {
			return 0, errDuration
		}
		rest = rest[len(part[0]):]
		unit := unitOf(part[2], last)
		n, err := strconv.ParseFloat(part[1], 64)
		if err != nil || unit == 0 || last != 0 && unit >= last {
			return 0, errDuration
		}
		sum += n * float64(unit)
		last = unit
	}
	return time.Duration(math.Round(min(sum, float64(Longest)))), nil
}

// unitOf returns the unit with a name, or 0 if there is none. last is the unit of the part before,
// or 0.
func unitOf(name string, last time.Duration) time.Duration {
	switch {
	case name != "" && name != "M":
		return durationUnits[strings.ToLower(name)]
	case name == "" && last == 0:
		return time.Second
	case name == "":
		return nextUnit[last]
	}
	return 0
}

// ParsePositiveDuration parses a duration above zero.
func ParsePositiveDuration(text string) (time.Duration, error) {
	d, err := ParseDuration(text)
	if err == nil && d == 0 {
		err = errors.New("must be a positive duration, such as 500ms, 30s or 5m")
	}
	return d, err
}
