package membership_test

import (
	"math"
	"strings"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/membership"
)

func TestProfilesAreParsed(t *testing.T) {
	own := membership.WAN()
	own.ProbeInterval, own.GossipNodes = 2*time.Second, 5
	for text, want := range map[string]membership.Profile{
		"lan": membership.LAN(), "wan": membership.WAN(), "local": membership.Local(),
		"wan,probe-interval=2s,gossip-nodes=5": own,
	} {
		if got, err := membership.ParseProfile(text); err != nil || got != want {
			t.Errorf("%q is %+v, %v; want %+v", text, got, err, want)
		}
	}
	for text, says := range map[string]string{
		"":                                  "must begin with lan, wan or local",
		"man":                               "must begin with",
		"lan,":                              `unknown option ""`,
		"lan,probe-interval":                `invalid value ""`,
		"lan,probe-interval=2":              `invalid value "2"`,
		"lan,gossip-nodes=2s":               `invalid value "2s"`,
		"lan,gossip-nodes=0":                "between 1 and 100",
		"lan,suspicion-mult=101":            "between 1 and 100",
		"lan,gossip-interval=-1s":           "at least 1ms",
		"lan,probe-interval=2562047h":       "at most 160h0m0s",
		"lan,probe-timeout=2562047h":        `less than "probe-interval"`,
		"lan,probe-timeout=250ms":           `less than "probe-interval"`,
		"lan,probe-interval=2s,suspicion=3": `unknown option "suspicion"`,
	} {
		if _, err := membership.ParseProfile(text); err == nil || !strings.Contains(err.Error(), says) {
			t.Errorf("%q: %v, want it to say %q", text, err, says)
		}
	}
}

func TestMembersOfEachProfileAgree(t *testing.T) {
	t.Parallel()
	for name, p := range map[string]membership.Profile{
		"wan": membership.WAN(), "local": membership.Local(), "own": {GossipInterval: 30 * time.Millisecond},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			cfg := config("a")
			cfg.Profile = p
			a := start(t, cfg)
			cfg.Name = "b"
			b := start(t, cfg)
			join(t, b, a)
			agree(t, a, b)
		})
	}
}

func TestTheLongestIntervalsDoNotOverflow(t *testing.T) {
	t.Parallel()
	simulate(t, 0, func(s *simulation) {
		for i := range 2 {
			cfg := s.config(i, i)
			cfg.Profile = membership.Profile{
				ProbeInterval: 160 * time.Hour, ProbeTimeout: 159 * time.Hour,
				GossipInterval: math.MaxInt64, PushPullInterval: math.MaxInt64,
			}
			s.startAs(i, cfg)
			s.join(i, 0)
		}
		s.agree(time.Second, 0, 1)
		if got := s.members[0].Patience(); got != 480*time.Hour {
			s.t.Errorf("patience is %v, want 480h", got)
		}
	})
}

func FuzzParseProfile(f *testing.F) {
	f.Add("wan,probe-interval=2s,gossip-nodes=5")
	f.Fuzz(func(t *testing.T, text string) {
		p, err := membership.ParseProfile(text)
		if err == nil && (p.ProbeTimeout >= p.ProbeInterval || p.GossipNodes < 1) {
			t.Errorf("%q is %+v", text, p)
		}
	})
}
