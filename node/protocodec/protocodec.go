// Package protocodec provides a [node.Codec] for caching Protocol Buffers messages.
//
// Pass the result of [New] to [node.NewTypedGroup], or use it as the Codec of a
// [github.com/p2pcache/p2pcache/node/memo.Config]. It is a separate package, so that the API of
// package node has no protobuf types.
package protocodec

import (
	"google.golang.org/protobuf/proto"

	"github.com/p2pcache/p2pcache/node"
)

// New returns a [node.Codec] that encodes messages of type T in the protobuf wire format. T is a
// pointer to a generated message type, such as *pb.Score.
func New[T proto.Message]() node.Codec[T] {
	return node.Codec[T]{
		Marshal: func(m T) ([]byte, error) { return proto.Marshal(m) },
		Unmarshal: func(data []byte) (T, error) {
			var none T
			m := none.ProtoReflect().New().Interface().(T)
			if err := proto.Unmarshal(data, m); err != nil {
				return none, err
			}
			return m, nil
		},
	}
}
