package objects_test

import (
	"context"
	"fmt"
	"io/fs"
	"log"
	"strings"

	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/objects"
)

// A range read loads only the chunks that it needs.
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

// The file system works with any code that takes an fs.FS, such as http.FileServerFS.
func ExampleGroup_FS() {
	bucket := map[string]string{"css/site.css": "body { margin: 0 }"}

	n, err := node.New(node.Config{})
	if err != nil {
		log.Panic(err)
	}
	defer n.Close()
	assets, err := objects.NewGroup(n, "assets", objects.Config{
		Stat: func(_ context.Context, key string) (objects.Info, error) {
			content, ok := bucket[key]
			if !ok {
				return objects.Info{}, fs.ErrNotExist
			}
			return objects.Info{Size: int64(len(content)), Version: "1"}, nil
		},
		Read: func(_ context.Context, key, _ string, p []byte, offset int64) error {
			fmt.Println("the origin sends", key)
			copy(p, bucket[key][offset:])
			return nil
		},
	})
	if err != nil {
		log.Panic(err)
	}

	for range 2 {
		content, err := fs.ReadFile(assets.FS(), "css/site.css")
		fmt.Println(string(content), err)
	}
	// Output:
	// the origin sends css/site.css
	// body { margin: 0 } <nil>
	// body { margin: 0 } <nil>
}
