package objects_test

import (
	"context"
	"fmt"
	"log"
	"strings"

	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/objects"
)

func Example() {
	film := strings.NewReader("the opening, the middle, and the end")

	n, err := node.New(node.Config{})
	if err != nil {
		log.Panic(err)
	}
	defer n.Close()
	films, err := objects.NewGroup(n, "films", objects.Config{
		ChunkBytes: 12,
		Stat: func(context.Context, string) (objects.Info, error) {
			return objects.Info{Size: film.Size(), Version: "final cut"}, nil
		},
		Read: func(_ context.Context, _, version string, p []byte, offset int64) error {
			if version != "final cut" {
				return objects.ErrChanged
			}
			fmt.Println("the origin sends", len(p), "bytes from", offset)
			_, err := film.ReadAt(p, offset)
			return err
		},
	})
	if err != nil {
		log.Panic(err)
	}

	o, err := films.Open(context.Background(), "short.mp4")
	if err != nil {
		log.Panic(err)
	}
	defer o.Close()
	part := make([]byte, 6)
	if _, err := o.ReadAt(part, 17); err != nil {
		log.Panic(err)
	}
	fmt.Printf("%s\n", part)
	// Output:
	// the origin sends 12 bytes from 12
	// middle
}
