// Package groupcachepb defines [GetRequest] and [GetResponse], the protobuf messages of
// golang/groupcache's peer protocol. It replaces github.com/golang/groupcache/groupcachepb, and is
// needed only to implement a custom [github.com/p2pcache/p2pcache/node/groupcache.ProtoGetter].
package groupcachepb

//go:generate protoc --go_out=. --go_opt=paths=source_relative groupcachepb.proto
