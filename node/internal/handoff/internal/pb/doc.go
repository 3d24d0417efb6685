// Package pb has the message of package handoff.
package pb

//go:generate protoc --go_out=. --go_opt=paths=source_relative handoff.proto
