#!/usr/bin/env bash
# Runs the tests of the workspace. See usage below.
set -euo pipefail

usage() {
  cat <<'EOF_USAGE'
usage: scripts/test.sh

Tests each package of the workspace once, at a small size, and prints each package's result as it
arrives. It needs Go. On Debian or Ubuntu, it installs memcached, PostgreSQL and PgBouncer, with
sudo unless it runs as root. If it cannot, it skips the tests that need them, and lists what to
install. With REQUIRE_TEST_TOOLS=1, as in the full check, it fails instead.
At the end it lists the steps that only the full check, .ci/run, has.
EOF_USAGE
}

for argument; do
  case $argument in
    -h | --help) usage && exit 0 ;;
    *) echo "test.sh: unknown argument '$argument': see scripts/test.sh --help" >&2 && exit 2 ;;
  esac
done

cd "$(dirname "${BASH_SOURCE[0]}")/.."
source scripts/check/install.sh
source scripts/check/queue.sh
source scripts/check/gotest.sh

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

# prepare downloads and compiles what the tests need.
prepare() {
  download .
  need_tool gotestsum
  go list -export work >/dev/null
}

enter tests
report_progress running_packages
compile_faster
prepare & # apt-get leaves a core idle
preparing=$!
if need "${memcached_programs[@]}" "${postgres_programs[@]}"; then
  export REQUIRE_TEST_TOOLS=1 # a test that lacks a program fails: see internal/testenv
elif [ -n "${REQUIRE_TEST_TOOLS:-}" ]; then
  wait "$preparing"
  exit 1
fi
wait "$preparing"
heading tests
# shellcheck disable=SC2119 # it needs no flags
test_workspace
report_skipped
heading "passed. The full check, .ci/run, also has these steps:"
grep -v '^tests ' scripts/check/steps.txt
