// Package check tests scripts/test.sh, scripts/proof.sh and .ci/run, and has their parts:
//
//	steps.txt   the steps of the full check, in their order
//	install.sh  installs programs, and sets up the Go command
//	gotest.sh   runs tests
//	lint.sh     checks the format, and runs the linters
//	queue.sh    runs steps side by side, and reports their progress
package check
