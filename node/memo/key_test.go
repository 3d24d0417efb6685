package memo

import (
	"math"
	"testing"
)

type (
	Inner struct{ On bool }

	everything struct {
		Text string
		Inner
		Signed int8
		Floats [2]float32
		Count  uint64
		Empty  [0]struct{}
	}
)

func keyText[K comparable](key K) (string, error) {
	texts, _ := newKeyTexts[K]()
	return texts.name(key)
}

func parseKey[K comparable](name string) (K, error) {
	texts, _ := newKeyTexts[K]()
	return texts.parse(name)
}

func wantText[K comparable](t *testing.T, key K, want string) {
	t.Helper()
	if got, err := keyText(key); got != want || err != nil {
		t.Errorf("%v is %s, %v, want %s", key, got, err, want)
	}
}

// Removals reach the values of other versions only while these texts stay as they are.
func TestKeysAndTagsHaveFixedTexts(t *testing.T) {
	wantText(t, -42, "-42")
	wantText(t, math.Copysign(0, -1), "0")
	wantText(t, [1]float64{math.Copysign(0, -1)}, "?")
	wantText(t, "a b", "a b")
	wantText(t, "!", "?=%21")
	wantText(t, everything{}, "?")
	wantText(t, everything{Text: "\xff,", Inner: Inner{true}, Floats: [2]float32{0, 0.1}}, "?Floats.1=0.1&Inner.On=true&Text=%FF%2C")
	if got := userTag("a") + "|" + cacheTag("b") + "|" + keyTag("b", "c"); got != "tag a|cache b|key b@c" {
		t.Errorf("the tags are %s", got)
	}
}

func wantBack[K comparable](t *testing.T, key K) {
	t.Helper()
	text, _ := keyText(key)
	if name, form := cutName(text); form != plainForm {
		t.Errorf("%s passes for a typed name of %s", text, name)
	}
	name, _ := cutName(typedName(text, 1))
	if got, err := parseKey[K](name); got != key || err != nil {
		t.Errorf("%v has come back from %s as %v, %v", key, text, got, err)
	}
}

func FuzzKeysComeBackUnchanged(f *testing.F) {
	f.Add("", int8(0), float32(0), uint64(0))
	f.Add("?Count=1&Text=%26", int8(-128), float32(math.Inf(1)), uint64(math.MaxUint64))
	f.Add("!\xff0123456789abcdef", int8(1), float32(1e-40), uint64(1))
	f.Fuzz(func(t *testing.T, text string, signed int8, float float32, count uint64) {
		wantBack(t, text)
		if !math.IsNaN(float64(float)) {
			wantBack(t, everything{Text: text, Inner: Inner{signed > 0}, Signed: signed, Floats: [2]float32{1, float}, Count: count})
		}
		if key, err := parseKey[everything](text); err == nil {
			wantText(t, key, text)
		}
	})
}
