//go:build !unix

package unixsocket

import (
	"errors"
	"io/fs"
	"net"
)

// create fails, because on this system no mode says who may connect.
func create(string, fs.FileMode) (net.Listener, error) { return nil, errors.ErrUnsupported }
