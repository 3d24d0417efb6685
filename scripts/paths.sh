#!/usr/bin/env bash
# Lists the functions that a cold Get, a Set and a reload of memo execute. See usage below.
set -euo pipefail

usage() {
  echo "usage: scripts/paths.sh

Counts the functions and files in node and its packages that these calls execute on three healthy
members:

  get     a cold Get of a peer's key
  set     a Set of a key that the third member has copied
  reload  with node/memo, the invalidation of a row, and then a Get of its page on each member

It leaves the lists in bin/paths/NAME.txt, and takes about a minute."
}

case ${1:-} in
  '') ;;
  -h | --help) usage && exit 0 ;;
  *) echo "paths.sh: unknown argument '$1': see scripts/paths.sh --help" >&2 && exit 2 ;;
esac

cd "$(dirname "${BASH_SOURCE[0]}")/.."
rm -rf bin/paths
go build -covermode atomic -coverpkg ./node,./node/internal/...,./node/memo/...,./node/testdata/paths -o bin/paths/ ./node/testdata/paths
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

for call in get set reload; do
  executed "$call"/* >"$call.txt"
  echo "$call: $(wc -l <"$call.txt") functions in $(cut -d : -f 1 "$call.txt" | sort -u | wc -l) files"
done
