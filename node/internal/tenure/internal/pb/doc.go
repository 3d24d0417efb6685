// Package pb has the message of package tenure. Its fields call a journal a log.
package pb

//go:generate protoc --go_out=. --go_opt=paths=source_relative tenure.proto
