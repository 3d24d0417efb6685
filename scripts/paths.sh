#!/usr/bin/env bash
# Lists the functions that a cold Get and a Set execute. See usage below.
set -euo pipefail

usage() {
  echo "usage: scripts/paths.sh

Counts the functions and files in node and node/internal that one call executes on three healthy
members: a cold Get of a peer's key, and a Set of a key that the third member has copied. It leaves
the lists in bin/paths/get.txt and bin/paths/set.txt, and takes about a minute."
}

case ${1:-} in
  '') ;;
  -h | --help) usage && exit 0 ;;
  *) echo "paths.sh: unknown argument '$1': see scripts/paths.sh --help" >&2 && exit 2 ;;
esac

cd "$(dirname "${BASH_SOURCE[0]}")/.."
rm -rf bin/paths
go build -covermode atomic -coverpkg ./node,./node/internal/...,./node/testdata/paths -o bin/paths/ ./node/testdata/paths
cd bin/paths
GOCOVERDIR=. ./paths

# executed SAMPLE... prints the functions that all samples have executed.
executed() {
  local sample
  for sample; do
    go tool covdata func -i "$sample"
  done | awk -v samples=$# '
    $3 != "0.0%" && !/testdata/ && sub(".*/p2pcache/", "", $1) && ++seen[$1] == samples { print $1, $2 }'
}

for call in get set; do
  executed "$call"/* >"$call.txt"
  echo "$call: $(wc -l <"$call.txt") functions in $(cut -d : -f 1 "$call.txt" | sort -u | wc -l) files"
done
