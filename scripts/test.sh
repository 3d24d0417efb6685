#!/usr/bin/env bash
# Runs the tests of the workspace. See usage below.
set -euo pipefail

usage() {
  cat <<'EOF_USAGE'
usage: scripts/test.sh [--quick]

Runs the tests of every package of the workspace, with real processes, and prints each package's
result as it arrives. It needs Go. On Debian or Ubuntu, it installs memcached, PostgreSQL and
PgBouncer, with sudo unless it runs as root. If it cannot, it skips the tests that need them, and
lists what to install. With REQUIRE_TEST_TOOLS=1, as in the full check, it fails instead.
At the end it lists the steps that only the full check, .ci/run, has.

  --quick   check the format, lint the workspace, and run its tests with -short. This needs only Go.
            A test is skipped if its program is missing.
EOF_USAGE
}

mode=tests
for argument; do
  case $argument in
    --quick) mode=quick ;;
    -h | --help) usage && exit 0 ;;
    *) echo "test.sh: unknown argument '$argument': see scripts/test.sh --help" >&2 && exit 2 ;;
  esac
done

cd "$(dirname "${BASH_SOURCE[0]}")/.."
source scripts/check/install.sh
source scripts/check/queue.sh
source scripts/check/gotest.sh
source scripts/check/lint.sh

# test_workspace FLAG... runs all tests that have no step of their own.
test_workspace() {
  local packages
  packages=$(slowest_first)
  # shellcheck disable=SC2086 # one argument for each package
  gotest -skip "$listed_tests" -parallel 8 "$@" $packages
}

# report_skipped lists what the skipped tests need, and how to install it.
report_skipped() {
  local needs packages
  needs=$(missing_for_tests)
  if [ -z "$needs" ]; then return; fi
  heading "skipped, because this machine lacks something:"
  echo "$needs"
  # A test names only the first program that it lacks.
  packages=$(sed -n "s/.*(Debian's package \([a-z0-9.+-]*\).*/\1/p" <<<"$needs")
  packages=$(xargs -n 1 <<<"$packages $not_installed" | sort -u | xargs)
  if [ -n "$packages" ]; then
    echo "To install the programs on Debian or Ubuntu: sudo apt-get install $packages"
    echo "On other systems, install their packages of the same programs, and put these in PATH."
  fi
}

tests() {
  if need "${memcached_programs[@]}" "${postgres_programs[@]}"; then
    export REQUIRE_TEST_TOOLS=1 # a test that lacks a program fails: see internal/testenv
  elif [ -n "${REQUIRE_TEST_TOOLS:-}" ]; then
    return 1
  fi
  heading tests
  test_workspace
  report_skipped
  heading "passed. The full check, .ci/run, also has these steps:"
  grep -v '^tests ' scripts/check/steps.txt
}

quick() {
  heading format
  format
  heading "lint: vet, staticcheck and others"
  lint
  heading "tests, with -short"
  test_workspace -short
  report_skipped
  heading passed
}

enter "$mode"
report_progress running_packages
compile_faster
download .
"$mode"
