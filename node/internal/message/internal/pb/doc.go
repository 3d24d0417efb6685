// Package pb has the payloads of message.Load and its reply.
package pb

//go:generate protoc --go_out=. --go_opt=paths=source_relative load.proto
