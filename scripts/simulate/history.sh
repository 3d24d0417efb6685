#!/usr/bin/env bash
# Runs one history. It has a process of its own, because what a process did before changes the order
# in which goroutines run.
#
#   scripts/simulate/history.sh BINARY DIR seed SEED
#   scripts/simulate/history.sh BINARY DIR memo SEED
#   scripts/simulate/history.sh BINARY DIR graceful SEED
#   scripts/simulate/history.sh BINARY DIR case NAME
#
# Prints one line:
#
#   NAME FINDINGS SECONDS HASH STALE GETS LOST GETS RELOAD GETS STALE GETS LOST GETS RELOAD GETS
#
# FINDINGS is 0 or 1, and is also the exit code. A crash, a hang or a lack of memory is a finding,
# too. SECONDS is the simulated time. HASH covers the traces of all parts, and is "none" if they are
# missing or one is empty. The pairs say at how many Gets the model would have excused an outcome:
# three for the parts with faults, and three for the graceful one.
# All output about a finding is kept in DIR/NAME.txt, and its first line goes to stderr.
set -euo pipefail
binary=$1 dir=$2 kind=$3 name=$4

readonly limit=410 # seconds of real time; a history takes ten, or minutes on a busy machine

# In GiB. A history runs without garbage collection. Most need at most 1, but one in which dozens of
# members hand off full groups over TLS needs more than 4.
readonly memory=6

case $kind in
  seed) flags=(-test.run '^TestHistories$' -seed "$name" -histories 1) ;;
  memo | graceful) flags=(-test.run '^TestHistories$' -seed "$name" -histories 1 "-$kind") ;;
  case) flags=(-test.run '^TestEnumeration$' -case "$name") ;;
esac

# A search and a replay must run the same history, so the caller's environment has no say. The
# garbage collector would reorder goroutines, and GOMEMLIMIT also sets a budget of the nodes.
export GOMAXPROCS=1 GOGC=off GOMEMLIMIT=off GODEBUG=asyncpreemptoff=1

# A lower limit of the caller stays.
ulimit -S -d $((memory << 20)) 2>/dev/null || true

# SIGQUIT makes a Go program print its goroutines. Without --foreground, a signal to the process
# group of xargs would not reach the history.
status=0
output=$(timeout --foreground --signal=QUIT --kill-after=5 "$limit" \
  "$binary" "${flags[@]}" -test.v -trace 2>&1) || status=$?
if [ "$status" = 143 ]; then exit; fi # SIGTERM: the run was stopped

simulated=$(sed -n 's/^histories: 1, simulated seconds: \([0-9]*\),.*/\1/p' <<<"$output")
excused=$(sed -n 's/^excused: stale \(.*\) lost \(.*\) reload \(.*\)/\1 \2 \3/p' <<<"$output")
graceful=$(sed -n 's/^excused if graceful: stale \(.*\) lost \(.*\) reload \(.*\)/\1 \2 \3/p' <<<"$output")
traces=$(sed -n '/^trace: /p' <<<"$output")
hash=none
if [[ -n $traces && $traces != *' 0 events'* ]]; then
  hash=$(sha256sum <<<"$traces" | cut -c 1-16)
fi

findings=0
if [[ $status != 0 || -z $simulated ]]; then
  findings=1
  printf '%s\n' "$output" >"$dir/$name.txt"
  # Log lines about calls may come before the finding.
  first=$(awk '/ Gets, / { next }
    /^ +[a-z_]+_test\.go:[0-9]+: |^panic: |^fatal error: / { sub(/^ +/, ""); print; exit }' "$dir/$name.txt")
  if [ "$status" = 124 ]; then first="no end after $limit s"; fi
  if grep -Eq '^fatal error: .*(out of memory|cannot allocate memory)' "$dir/$name.txt"; then
    first="the history needs more than $memory GiB of memory: look for a loop that allocates"
  fi
  echo "simulate: $kind $name: ${first:-the process ended with exit code $status and no result}" >&2
fi
echo "$name $findings ${simulated:-0} $hash ${excused:-0 0 0 0 0 0} ${graceful:-0 0 0 0 0 0}"
exit "$findings"
