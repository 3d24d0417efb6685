#!/usr/bin/env bash
# Writes DIR/overlay.json, an overlay for "go build" that makes the runtime deterministic.
#
#   scripts/simulate/overlay.sh GOROOT TREE DIR
#
# The runtime draws random numbers, for example to choose a case of a select, and it uses real time
# and addresses to decide which goroutine runs. The overlay has edited copies of the files that do
# so. They are written to DIR; GOROOT and TREE are only read. If an edit does not apply, the script
# names it and exits with 1.
set -euo pipefail

here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
tree=$(cd "$2" && pwd)
dir=$(cd "$3" && pwd)
cd "$1/src"

replacements=()

fail() {
  printf '%s\n' "$*" >&2
  exit 1
}

# replace FILE COPY makes the build read COPY for a file below the current directory.
replace() { replacements+=("\"$PWD/$1\": \"$2\""); }

# edit FILE SCRIPT... applies sed scripts to the copy of a file. Each script must change something.
edit() {
  local file=$1 copy=$dir/${1//\//_} script
  shift
  if ! [ -f "$file" ]; then fail "$file is missing"; fi
  if ! [ -f "$copy" ]; then
    cat "$file" >"$copy"
    replace "$file" "$copy"
  fi
  for script; do
    sed "$script" "$copy" >"$copy.new"
    if cmp -s "$copy" "$copy.new"; then fail "no line of $file matches $script"; fi
    mv "$copy.new" "$copy"
  done
}

# edit_matching PATTERN REPLACEMENT FILE... edits those of the files that have the pattern. It is
# for code that moves between files from one version to the next. The probe or the replay check
# detects an edit that is missed.
edit_matching() {
  local pattern=$1 replacement=$2 file
  shift 2
  for file; do
    if grep -qs "$pattern" "$file"; then edit "$file" "s/$pattern/$replacement/"; fi
  done
}

replace runtime/replay.go "$here/runtime.go.txt"
replace internal/runtime/maps/replay.go "$here/maps.go.txt"

# One seeded generator decides selects, ties of timers, math/rand and the seeds of hashes.
edit runtime/select.go 's/cheaprandn(/replayBelow(/'
edit runtime/time.go 's/cheaprand()/uint32(replayDraw())/'
edit math/rand/rand.go 's/ runtime\.rand$/ runtime.replayDraw/'
edit math/rand/v2/rand.go 's/ runtime\.rand$/ runtime.replayDraw/'
edit_matching ' runtime\.rand$' ' runtime.replayDraw' hash/maphash/*.go

# Maps read the generator without advancing it, so a new rule, counter or log line changes no
# history. The names of temporary files must still differ between processes.
edit runtime/rand.go \
  's/globalRand\.state\.Init(/clear(seed[:]); &/' \
  's/^func rand() uint64 {$/& if true { return replayPeek() }/'
edit os/tempfile.go 's/ runtime\.rand$/ runtime.replayUnique/'

# Addresses differ between runs, so they must not decide the order of a map: see maps.go.txt.
# Go 1.27 hashes keys of 32 and 64 bits, which include pointers, without the type's Hasher.
edit_matching 'typ\.Hasher(' 'replayHash(typ, ' internal/runtime/maps/*.go
edit_matching 'hash = memHash[36][24].*' \
  'hash = replayHash(typ, abi.NoEscape(unsafe.Pointer(\&key)), m.seed)' \
  internal/runtime/maps/runtime_fast*.go
edit internal/runtime/maps/table.go \
  's/^\(const maxTableCapacity =\) .*/\1 8192/' \
  's/^func (t \*table) split(.*{$/& replayCheckSplit(t)/'

# A select starts its timers in the order of its channels' addresses. A serial number replaces them.
edit runtime/chan.go \
  's/^[[:space:]]lock mutex$/&; number uintptr/' \
  's/c\.elemtype = elem$/&; c.number = replayChannels.Add(1)/'
edit runtime/select.go 's/ sortkey() uintptr {$/& if true { return c.number }/'

# During a history, no goroutine is preempted, not even in a system call. Goroutines outside of the
# history neither skip the run queue nor count as a scheduler tick, and the scavenger never wakes.
edit runtime/proc.go \
  's/^func retake(.*{$/& if replayRuns.Load() { return 0 }/' \
  's/^func runqput(.*{$/& next = next \&\& !replayIgnores(gp)/' \
  's/mp\.p\.ptr()\.schedtick++/if !replayIgnores(gp) { & }/'
edit runtime/mgcscavenge.go 's/^func (s \*scavengerState) wake() {$/& if true { return }/'

# A mutex enters starvation mode after a wait of 1 ms of real time, so its clock is stopped.
edit runtime/sema.go '/^func internal_sync_nanotime/,/^}/s/return nanotime()/return 1/'

# For speed only: most goroutines outgrow a stack of 2 KiB, and copying takes a tenth of the time.
edit runtime/stack.go 's/^var startingStackSize uint32 =/& 4 */'

# A node picks a counter by the address of a stack, and the counter decides which Gets are sampled.
cd "$tree"
edit_matching '^func stripe() uint64 {$' '& if true { return 0 }' node/*.go node/internal/*/*.go

(IFS=, && printf '{"Replace": {%s}}\n' "${replacements[*]}") >"$dir/overlay.json"
