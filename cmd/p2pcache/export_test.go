package main

import "io"

// Run is run without signals.
func Run(args []string, in io.Reader, out, errOut io.Writer) int {
	return run(args, nil, in, out, errOut)
}

// ReadValue is readValue.
var ReadValue = readValue
