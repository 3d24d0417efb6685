#!/usr/bin/env bash
# Proves that the tests of lock-free code notice if its steps are in the wrong order. The simulation
# runs on one thread, and cannot. Each patch in scripts/threads/proofs swaps two steps in a copy of the
# tree, and names the test that must then fail. That needs two idle cores.
#
#   scripts/thread-proof.sh            all patches
#   scripts/thread-proof.sh --check    only whether each patch still applies and builds
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

# go.mod asks for a patched toolchain, which arrives as a module where the installed one is older.
export GOTOOLCHAIN=auto

say() { printf 'thread-proof: %s\n' "$*"; }

# shellcheck source=/dev/null
source scripts/patched.sh

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

prove() {
  local -r patch=$1 name=$(basename "$1" .patch)
  local -r copy=$work/$name package=$(field "$patch" package) test=$(field "$patch" test)
  mkdir "$copy"
  patched "$patch" "$copy" && compiles "$patch" "$copy" || return 1
  if [ -n "$check" ]; then
    say "$name: applies"
    return
  fi
  if ! go test -count 1 -run "^$test\$" "$package" >"$copy/output"; then
    say "$name: THIS PROVES NOTHING: $test fails without the patch"
    return 1
  fi
  go test -overlay "$copy/overlay.json" -count 5 -failfast -run "^$test\$" "$package" >"$copy/output" || true
  if ! grep -q -- "--- FAIL: $test" "$copy/output"; then
    say "$name: $(head -n 1 "$patch") NOT FOUND"
    return 1
  fi
  say "$name: $(head -n 1 "$patch") Found: $(sed -n 's/^ *[a-z_]*\.go:[0-9]*: //p' "$copy/output" | head -n 1)"
}

check=''
case "${1:-}" in
  '') ;;
  --check) check=1 ;;
  *) say "usage: scripts/thread-proof.sh [--check]" >&2 && exit 2 ;;
esac
failed=0
for patch in scripts/threads/proofs/*.patch; do prove "$patch" || failed=1; done
exit "$failed"
