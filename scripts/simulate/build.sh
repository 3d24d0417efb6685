#!/usr/bin/env bash
# Builds the simulation so that a seed gives the same history again and again.
#
#   scripts/simulate/build.sh TREE BINARY    TREE is the root of the repository, or of a copy
#
# Usually each run is different: Go's runtime draws random numbers, for example to choose a case of a
# select, and it measures real time to decide which goroutine runs. So the binary gets changed copies
# of four files of the runtime.
set -euo pipefail

tree=$1
binary=$(realpath "$2")

# A release may lack names that the simulation uses: see node/simulation/api_release_test.go.
tags=''
if ! grep -qw ErrCycle "$tree"/node/*.go; then tags=release; fi
if ! [ -d "$tree/node/internal/inspect" ]; then tags+=,noinspect; fi
if ! [ -d "$tree/node/memo" ]; then tags+=,nomemo; fi

# Go refuses to replace files of a toolchain that it downloaded. So the installed one is used, if it is
# new enough.
if ! (cd "$tree" && GOTOOLCHAIN=local go list -m) >/dev/null 2>&1; then
  printf 'simulate: the installed Go is older than go.mod asks for: seeds will not replay exactly\n' >&2
  cd "$tree"
  exec env GOTOOLCHAIN=auto GOWORK=off go test -c -tags "$tags" -trimpath -o "$binary" ./node/simulation
fi
export GOTOOLCHAIN=local

overlay=$(realpath "$(dirname "${BASH_SOURCE[0]}")/../..")/bin/simulate/runtime
runtime=$(go env GOROOT)/src/runtime

# keep writes a file, unless it has this text already: another build may be reading it.
keep() { [ "$(cat "$overlay/$1" 2>/dev/null)" = "$2" ] || printf '%s\n' "$2" >"$overlay/$1"; }

# change applies sed scripts to a copy of a file of the runtime. Each script must change something.
change() {
  local file=$1 script text changed
  shift
  text=$(cat "$runtime/$file")
  for script in "$@"; do
    changed=$(sed "$script" <<<"$text")
    if [ "$changed" = "$text" ]; then
      printf 'simulate: %s has no line to change in %s: adapt "%s" in scripts/simulate/build.sh\n' \
        "$(go env GOVERSION)" "$runtime/$file" "$script" >&2
      exit 1
    fi
    text=$changed
  done
  keep "$file.txt" "$text" # with another ending than .go, or ./... would include it
}

mkdir -p "$overlay"

# All random numbers come from the generator of the first thread, which always starts the same.
change rand.go 's/globalRand\.state\.Init(\*seed)/clear(seed[:]); &/' 's/mp := getg()\.m$/mp := \&m0/'

# The runtime's monitor interrupts goroutines that run for 10 ms. Here it looks for them only once in
# 1,024 times. If it never did, a process could hang.
change proc.go 's/^func retake(now int64) uint32 {$/& if now\&1023 != 0 { return 0 }/'

# A mutex goes to the goroutine that has waited for 1 ms, before all others. Here no wait seems to take
# any time.
change sema.go '/^func internal_sync_nanotime/,/^}/s/return nanotime()/return 1/'

# Most goroutines need more than the usual 2 KiB of stack, and it takes a tenth of the time to move them.
change stack.go 's/^var startingStackSize uint32 = fixedStack$/var startingStackSize uint32 = 4 * fixedStack/'

keep overlay.json "{\"Replace\": {
  \"$runtime/rand.go\": \"$overlay/rand.go.txt\",
  \"$runtime/proc.go\": \"$overlay/proc.go.txt\",
  \"$runtime/sema.go\": \"$overlay/sema.go.txt\",
  \"$runtime/stack.go\": \"$overlay/stack.go.txt\"
}}"

cd "$tree"
# Without the workspace, it has the versions of other modules that programs get which embed a node.
GOWORK=off go test -c -tags "$tags" -trimpath -overlay "$overlay/overlay.json" -o "$binary" ./node/simulation
