#!/usr/bin/env bash
# Proves that the scenarios of scripts/chaos.sh can fail. Each patch in scripts/chaos/proofs switches off
# one mechanism, in a copy of the tree. It names a scenario and a figure. This figure must be beyond its
# limit with the patch, and the scenario must pass without it.
#
#   scripts/chaos-proof.sh              all proofs, which takes half an hour
#   scripts/chaos-proof.sh fencing      one of them
#   scripts/chaos-proof.sh --check      only checks that each patch applies and builds
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

# go.mod needs a patched toolchain. If the installed one is older, Go downloads it as a module.
export GOTOOLCHAIN=auto

readonly proofs=scripts/chaos/proofs

say() { printf 'chaos-proof: %s\n' "$*"; }

# shellcheck source=/dev/null
source scripts/patched.sh

prove() {
  local patch=$1 name scenario figure copy status=0
  name=$(basename "$patch" .patch)
  scenario=$(field "$patch" scenario)
  figure=$(field "$patch" short)
  copy=$(mktemp -d)
  trap 'rm -rf "$copy"' RETURN
  patched "$patch" "$copy" || return 1
  if [ -n "$check" ]; then
    compiles "$patch" "$copy" && say "$name: applies"
    return
  fi
  (cd "$copy" && go build -trimpath -o bin/p2pcache ./cmd/p2pcache) || return 1
  say "$name: $(head -n 1 "$patch")"
  # shellcheck disable=SC2086 # the scenario is several words: its name and flags
  bin/chaos --must-fall-short "$figure" --binary "$copy/bin/p2pcache" $scenario 2>/dev/null || status=1
  # shellcheck disable=SC2086
  bin/chaos --counts --tries 3 $scenario 2>/dev/null || status=1
  if [ "$status" = 0 ]; then say "$name: proven"; else say "$name: NOT PROVEN"; fi
  return "$status"
}

check=''
if [ "${1:-}" = --check ]; then check=1 && shift; fi
chosen=("$@")
if [ ${#chosen[@]} = 0 ]; then
  for patch in "$proofs"/*.patch; do chosen+=("$(basename "$patch" .patch)"); done
fi
if [ -z "$check" ]; then
  scripts/chaos.sh --list >/dev/null # builds both programs, and installs what they need
fi

failed=0
for name in "${chosen[@]}"; do
  if ! [ -f "$proofs/$name.patch" ]; then say "there is no proof $name" && exit 2; fi
  prove "$proofs/$name.patch" || failed=1
done
exit "$failed"
