// Package pb has the message of package nearcache.
package pb

//go:generate protoc --go_out=. --go_opt=paths=source_relative lend.proto
