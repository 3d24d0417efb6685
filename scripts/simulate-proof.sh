#!/usr/bin/env bash
# Proves that the simulation finds faults. Each patch switches a mechanism off in a copy of the tree.
# A patch is found if one of 300 histories then breaks a promise. To show that the patch is the cause,
# the same seeds run without a patch at the end: none of them may break a promise.
#
#   scripts/simulate-proof.sh            all patches
#   scripts/simulate-proof.sh fencing    one of them
#   scripts/simulate-proof.sh --check    only whether each patch still applies and builds
#
# Patches are in scripts/simulate/proofs and scripts/chaos/proofs. Those that say why they are not
# simulated run only by name. Those of chaos are checked by scripts/chaos-proof.sh --check. A patch
# with the line "histories: seed+quorum" runs with a quorum: see scripts/simulate/history.sh.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

# go.mod asks for a patched toolchain, which arrives as a module where the installed one is older.
export GOTOOLCHAIN=auto

readonly histories=300

say() { printf 'simulate-proof: %s\n' "$*"; }

# shellcheck source=/dev/null
source scripts/patched.sh

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

# search TREE KIND runs histories until one has a finding, and sets result. It succeeds if there is a
# finding.
search() {
  local began found=0
  scripts/simulate/build.sh "$1" "$work/test" >/dev/null || exit 1
  began=$SECONDS
  # Exit code 255 makes xargs stop.
  # shellcheck disable=SC2016 # the inner shell expands it
  seq "$histories" | xargs -P "$(nproc)" -n 1 sh -c 'scripts/simulate/history.sh "$@" || exit 255' sh "$work/test" "$work" "$2" \
    >"$work/ran" 2>"$work/findings" || found=1
  result="$(wc -l <"$work/ran") histories, $((SECONDS - began)) s"
  if [ "$found" = 0 ]; then return 1; fi
  result+="; $(sed -n 's/^simulate: //p' "$work/findings" | head -n 1)"
}

# kind_of prints the kind of the histories that run for a patch.
kind_of() {
  local kind
  kind=$(field "$1" histories)
  echo "${kind:-seed}"
}

prove() {
  local patch=$1 name copy
  name=$(basename "$patch" .patch)
  copy=$work/$name
  mkdir "$copy"
  patched "$patch" "$copy" || return 1
  if [ -n "$check" ]; then
    compiles "$patch" "$copy" && say "$name: applies"
  elif search "$copy" "$(kind_of "$patch")"; then
    say "$name: $(head -n 1 "$patch") Found: $result"
  else
    say "$name: $(head -n 1 "$patch") NOT FOUND: $result"
    return 1
  fi
}

check=''
if [ "${1:-}" = --check ]; then check=1 && shift; fi
patches=()
for name in "$@"; do
  patch=$(find scripts/{simulate,chaos}/proofs -name "$name.patch")
  if [ -z "$patch" ]; then say "there is no proof $name" && exit 2; fi
  patches+=("$patch")
done
if [ ${#patches[@]} = 0 ]; then
  patches=(scripts/simulate/proofs/*.patch)
  if [ -z "$check" ]; then
    for patch in scripts/chaos/proofs/*.patch; do
      if [ -z "$(field "$patch" 'not simulated')" ]; then patches+=("$patch"); fi
    done
  fi
fi

failed=0
for patch in "${patches[@]}"; do prove "$patch" || failed=1; done
if [ -z "$check" ]; then
  for kind in $(for patch in "${patches[@]}"; do kind_of "$patch"; done | sort -u); do
    if search . "$kind"; then
      say "THIS PROVES NOTHING: there is a finding without a patch, too: $result"
      failed=1
    else
      say "no finding without a patch: $result"
    fi
  done
fi
exit "$failed"
