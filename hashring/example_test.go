package hashring_test

import (
	"fmt"

	"github.com/p2pcache/p2pcache/hashring"
)

// If the owner of a key leaves, the next member in the key's preference list takes over.
func Example() {
	ring := hashring.New(
		hashring.Member{Name: "berlin"},
		hashring.Member{Name: "lisbon"},
		hashring.Member{Name: "oslo", Weight: 2},
	)
	hash := hashring.Hash("scores", "Tom")
	for _, i := range ring.Owners(nil, hash, 2) {
		fmt.Println(ring.Members()[i].Name)
	}

	owner := ring.Members()[ring.Owner(hash)].Name
	rest := ring.Without(owner)
	fmt.Printf("without %s: %s\n", owner, rest.Members()[rest.Owner(hash)].Name)
	// Output:
	// oslo
	// lisbon
	// without oslo: lisbon
}

func ExampleNamespace() {
	scores := hashring.NewNamespace("scores")
	fmt.Println(scores.Hash("Tom") == hashring.Hash("scores", "Tom"))
	fmt.Println(scores.Hash("Tom") == hashring.Hash("users", "Tom"))
	// Output:
	// true
	// false
}

// A new member takes over about a third of the keys. None move between the other two.
func ExampleRing_With() {
	before := hashring.New(hashring.Member{Name: "berlin"}, hashring.Member{Name: "lisbon"})
	after := before.With(hashring.Member{Name: "oslo"})

	movedTo := make(map[string]int)
	for i := range 3000 {
		hash := hashring.Hash("scores", fmt.Sprint(i))
		oldOwner := before.Members()[before.Owner(hash)].Name
		newOwner := after.Members()[after.Owner(hash)].Name
		if newOwner != oldOwner {
			movedTo[newOwner]++
		}
	}
	fmt.Println(movedTo)
	// Output: map[oslo:947]
}
