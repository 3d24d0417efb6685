// Package conformance tests objects with real servers as origins, and real programs as clients.
//
// The origins are a folder, nginx, Apache, "rclone serve s3" and SeaweedFS. The clients are curl,
// wget and aria2c. Between them is a cluster of three processes. The test runs on Linux, and uses
// only the first two origins unless its flag -origins names others. scripts/conformance.sh installs
// the programs, and runs all cases.
//
// The test builds the command, so Go's cache of results misses its changes: use -count=1.
package conformance
