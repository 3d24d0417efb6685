#!/usr/bin/env bash
# Counts the locks that one Set takes. See usage below.
set -euo pipefail

usage() {
  echo "usage: scripts/locks.sh [--lines]

Prints how many calls of Lock, RLock and TryLock one plain Set of a peer's key makes, on both members
together: by package and in total. It also prints the allocations.

It runs BenchmarkSetAtPeer of ./node with coverage counters, for SETS and for twice as many Sets
(default 20000). The difference leaves out the start and the end of the members. What they do in the
background adds a few hundredths.

It sees only calls that are written in this module. It does not see locks in the runtime, the standard
library or other modules, such as those of channels, timers, contexts, sockets and sync.Cond.Wait. Nor
does it count atomic operations.

  --lines   print each line that locks, instead of each package"
}

by=package
for argument; do
  case $argument in
    --lines) by=line ;;
    -h | --help) usage && exit 0 ;;
    *) echo "locks.sh: unknown argument '$argument': see scripts/locks.sh --help" >&2 && exit 2 ;;
  esac
done
sets=${SETS:-20000}
if [[ ! $sets =~ ^[1-9][0-9]*$ ]]; then
  echo "locks.sh: SETS is '$sets': set it to a positive number" >&2 && exit 2
fi

cd "$(dirname "${BASH_SOURCE[0]}")/.."
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

module=$(sed -n 's/^module //p' go.mod)
packages=$(go list -deps ./node | grep "^$module/" | paste -sd,)
# Both members run the same code at the same time, so plain counters would lose counts.
go test -c -o "$work/node.test" -covermode=atomic -coverpkg="$packages" ./node
for times in 1 2; do
  "$work/node.test" -test.run '^$' -test.bench '^BenchmarkSetAtPeer$' -test.benchtime "$((times * sets))x" \
    -test.coverprofile "$work/$times.cover" >"$work/output" || { cat "$work/output" >&2 && exit 1; }
done

# A line of a profile is "file:line.column,line.column statements count".
LC_ALL=C awk -F '[:, ]' -v module="$module/" -v sets="$sets" -v by="$by" '
  FNR > 1 { runs[substr($1, length(module) + 1) " " $2 " " $3] += FILENAME == ARGV[1] ? -$5 : $5 }

  function load(file,    n, text) {
    while ((getline text <file) > 0) source[file, ++n] = text
    close(file)
    loaded[file] = 1
  }

  # count adds the calls in a block, which ran so many times for each Set.
  function count(file, begin, end, times,    from, to, n, text, where) {
    if (!(file in loaded)) load(file)
    split(begin, from, ".")
    split(end, to, ".")
    for (n = from[1] + 0; n <= to[1] + 0; n++) {
      text = source[file, n]
      if (n == to[1]) text = substr(text, 1, to[2] - 1)
      if (n == from[1]) text = substr(text, from[2])
      sub(/\/\/.*/, "", text)
      where = file
      if (by == "line") where = file ":" n
      else sub(/\/[^\/]*$/, "", where)
      locks[where] += times * gsub(/\.(Try)?R?Lock\(\)/, "", text)
    }
  }

  END {
    for (block in runs) {
      split(block, part, " ")
      if (runs[block] != 0) count(part[1], part[2], part[3], runs[block] / sets)
    }
    for (where in locks) {
      total += locks[where]
      if (locks[where] >= 0.05) printf "%6.1f  %s\n", locks[where], where | "sort -k2"
    }
    close("sort -k2")
    printf "%6.1f  locks in total\n", total
  }
' "$work/1.cover" "$work/2.cover"
awk '$NF == "allocs/op" { printf "%4d    allocations\n", $(NF - 1) }' "$work/output"
