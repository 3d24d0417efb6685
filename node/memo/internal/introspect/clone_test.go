package introspect_test

import (
	"math/big"
	"reflect"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/node/memo/internal/introspect"
)

type order struct {
	Lines  []*orderLine
	Notes  map[string][]string
	Pair   [2]*int
	Empty  []int
	Nil    map[int]int
	Placed time.Time
}

type orderLine struct {
	Name  string
	Sizes []int
}

func newOrder() *order {
	return &order{
		Lines: []*orderLine{{Name: "tea", Sizes: []int{1, 2}}, nil},
		Notes: map[string][]string{"gift": {"wrap"}},
		Pair:  [2]*int{new(7)},
		Empty: []int{}, Placed: time.Unix(1, 0),
	}
}

func TestACloneSharesNothingThatCanChange(t *testing.T) {
	original := newOrder()
	clone := introspect.NewCloner[*order]().Clone(original)
	original.Lines[0].Sizes[0] = 0
	original.Lines[0].Name = "coffee"
	original.Lines[1] = original.Lines[0]
	original.Notes["gift"][0] = ""
	original.Notes["late"] = nil
	*original.Pair[0] = 0
	original.Placed = time.Time{}
	if !reflect.DeepEqual(clone, newOrder()) {
		t.Errorf("the clone is %+v", clone)
	}
}

func isClonable[V any]() bool { return introspect.NewCloner[V]() != nil }

// secret has an encoding of its own.
type secret string

func (secret) MarshalText() ([]byte, error) { return []byte("***"), nil }

func TestOnlyPlainDataIsCloned(t *testing.T) {
	type omitted struct {
		Password string `msgpack:"-"`
	}
	for name, got := range map[string]bool{
		"interface":      isClonable[[]any](),
		"function":       isClonable[struct{ F func() }](),
		"hidden field":   isClonable[struct{ orderLine }](),
		"own encoding":   isClonable[[]secret](),
		"omitted field":  isClonable[omitted](),
		"recursive type": isClonable[tree](),
		"pointer as key": isClonable[map[*int]int](),
		"private layout": isClonable[*big.Int](),
	} {
		if got {
			t.Errorf("%s: there is a Cloner", name)
		}
	}
}
