// Package simulate tests scripts/simulate.sh and the scripts that it runs. The tests replace the go
// command and the simulation with the scripts in testdata, so they compile nothing.
package simulate
