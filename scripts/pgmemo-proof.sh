#!/usr/bin/env bash
# Proves that the differential test of pgmemo finds stale reads and needless loads, and that the test
# of sqlcache's invariants finds broken ones. Each patch in scripts/pgmemo/proofs switches one
# mechanism off in a copy of the tree, and names the finding that the test must then report. Patches
# for the second test begin with "sql-". It needs PostgreSQL, which TEST_POSTGRES_BIN selects.
#
#   scripts/pgmemo-proof.sh            all patches
#   scripts/pgmemo-proof.sh NAME...    some of them
#   scripts/pgmemo-proof.sh --check    only whether each patch still applies and builds
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

# go.mod asks for a patched toolchain, which arrives as a module where the installed one is older.
export GOTOOLCHAIN=auto

# A test that is skipped for lack of a server would pass.
export REQUIRE_TEST_TOOLS=1

say() { printf 'pgmemo-proof: %s\n' "$*"; }

# shellcheck source=/dev/null
source scripts/patched.sh

readonly proofs=scripts/pgmemo/proofs

# The timing decides when a defect shows, so a patched test runs until its first finding, or for
# this many comparisons or operations.
readonly max_size=100000

# choose_test sets the test for the patch with a name, its package, and the flag for its size.
choose_test() {
  case $1 in
    sql-*) test=TestAConcurrentProgramKeepsItsInvariantsUnderFaults package=./node/pgmemo/sqlcache size=-operations ;;
    *) test=TestCachedResultsMatchTheDatabase package=./node/pgmemo size=-comparisons ;;
  esac
}

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

passes_unpatched() {
  if [ -e "$work/$test" ]; then return; fi
  if ! go test -vet off -count 1 -run "^$test\$" "$package" >"$work/output"; then
    cat "$work/output"
    say "THIS PROVES NOTHING: $test fails without a patch"
    return 1
  fi
  touch "$work/$test"
}

prove() {
  local -r name=$1 patch=$proofs/$1.patch copy=$work/$1
  local found
  mkdir "$copy"
  patched "$patch" "$copy" && compiles "$patch" "$copy" || return 1
  if [ -n "$check" ]; then
    say "$name: applies"
    return
  fi
  choose_test "$name"
  passes_unpatched || exit
  go test -overlay "$copy/overlay.json" -vet off -count 1 -timeout 60m -run "^$test\$" \
    "$package" "$size" "$max_size" >"$copy/output" || true
  if ! found=$(grep -m 1 -oE "$(field "$patch" finding).*" "$copy/output"); then
    tail -n 20 "$copy/output"
    say "$name: $(head -n 1 "$patch") NOT FOUND"
    return 1
  fi
  say "$name: $(head -n 1 "$patch") Found: ${found:0:160}"
}

check=''
case "${1:-}" in
  --check) check=1 && shift ;;
  -*) say "usage: scripts/pgmemo-proof.sh [--check] [NAME...]" >&2 && exit 2 ;;
esac
if [ $# = 0 ]; then
  for patch in "$proofs"/*.patch; do set -- "$@" "$(basename "$patch" .patch)"; done
fi
failed=0
for name in "$@"; do prove "$name" || failed=1; done
exit "$failed"
