// Package pb has the index of a snapshot, and the messages of package snapshot.
package pb

//go:generate protoc --go_out=. --go_opt=paths=source_relative snapshot.proto
