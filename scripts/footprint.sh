#!/usr/bin/env bash
# Measures the memory and the idle CPU time of embedded members. See usage below.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

usage() {
  cat <<'EOF_USAGE'
usage: scripts/footprint.sh [--size MIB]

Runs three embedded members on loopback, whose caches are full and keep evicting rows of 1 kB. It
prints their peak memory beside the formula of docs/production.md, and fails if the peak is higher.
It does that for a group, a memo cache and a Local one, each with and without GOMEMLIMIT. Then it
prints the CPU time of an idle member. It needs Linux, and takes about three minutes.

  --size MIB   the size of each cache (default: 32)
EOF_USAGE
}

if [[ ${1:-} == -h || ${1:-} == --help ]]; then usage && exit 0; fi
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

go -C scripts build -o "$work/" ./footprint ./footprint/member
echo "commit: $(git describe --always --dirty)"
"$work/footprint" -member "$work/member" "$@"
