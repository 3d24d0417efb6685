#!/usr/bin/env bash
# Puts the source of a release and its program, p2pcache, into a folder under bin, and prints the
# folder's name, which ends with the commit. This tree must stay compatible with both: callers were
# built with the one, and members of the other run beside new ones during an upgrade.
#
#   scripts/released.sh              the last release
#   scripts/released.sh NUMBER...    those releases, one a line: 1 is the first, or say "last"
#   scripts/released.sh --all        all releases, the oldest first
#   scripts/released.sh --source ... any of the above, without the program
#   scripts/released.sh --commits    only prints their commits, and builds nothing
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

export GOTOOLCHAIN=auto

# The releases that this tree is compatible with, the oldest first. Each release adds its commit.
readonly releases=(
  dce5e7b4b4023273a89dd64cc578bb41c44b0abc
  1f4231c813c3c7dfe81e11b94f4db5bbf3ae5222
  465fd8f4887b64102683feb9e19d01282b12a81a
  21ef5e2d1203d4269dace65440c8734845c7370a
  b7f46a99542053ba141cb62051845659019c087d
  1a7ad3c8998eacac8b24e45956f1be25a9bbdc3a
  0209462c3861ad34ffc333c3036e6c2e61e4a01b
)

# The first two releases require a version of this module that not every proxy serves. Only "p2pcache top" uses it.
readonly terminal=github.com/charmbracelet/ultraviolet@v0.0.0-20260811164956-006e29f97886

# require_terminal DIR lets the command of a release require that version.
require_terminal() {
  if [ -f "$1/cmd/p2pcache/go.mod" ]; then
    GOWORK=off go -C "$1/cmd/p2pcache" mod edit -require "$terminal" # the workspace gets the checksums
  else
    GOWORK=off go -C "$1" get "$terminal"
  fi
}

# unpack COMMIT makes the folder of a release unless it is there.
unpack() {
  local -r commit=$1 dir=bin/released/$1
  if [ -f "$dir/go.work" ]; then return; fi
  if ! git cat-file -e "$commit^{commit}" 2>/dev/null; then
    echo "released.sh: the release of commit $commit is not in this clone's history: git fetch --unshallow" >&2
    exit 1
  fi
  mkdir -p bin/released
  new=$(mktemp -d bin/released/new.XXXXXX)
  trap 'rm -rf "$new"' EXIT
  git archive "$commit" | tar -x -f - -C "$new"
  case $commit in dce5e7b* | 1f4231c*) require_terminal "$new" ;; esac
  if ! [ -f "$new/go.work" ]; then (cd "$new" && GOWORK=off go work init .); fi # or it would belong to this tree's
  if ! [ -f "$dir/go.work" ]; then # another process may have been faster, and uses the folder
    rm -rf "$dir"
    mv "$new" "$dir" # whole, or not at all
  fi
  rm -rf "$new"
}

# build COMMIT builds the program of a release unless it is there.
build() {
  local -r dir=$PWD/bin/released/$1
  if [ -f "$dir/p2pcache" ]; then return; fi
  GOWORK=$dir/go.work go -C "$dir" build -o "p2pcache.$$" ./cmd/p2pcache
  mv "$dir/p2pcache.$$" "$dir/p2pcache" # whole, or not at all
}

usage() {
  echo "usage: scripts/released.sh [--source] [NUMBER... | --all] | --commits, with a NUMBER from 1 to ${#releases[@]}" >&2
  exit 2
}

source_only=''
if [ "${1:-}" = --source ]; then source_only=1 && shift; fi
chosen=()
for name in "${@:-last}"; do
  case $name in
    last) chosen+=("${releases[${#releases[@]} - 1]}") ;;
    [1-9] | [1-9][0-9])
      if ((name > ${#releases[@]})); then usage; fi
      chosen+=("${releases[name - 1]}")
      ;;
    --all) chosen+=("${releases[@]}") ;;
    --commits) printf '%s\n' "${releases[@]}" && exit ;;
    *) usage ;;
  esac
done
for release in "${chosen[@]}"; do
  unpack "$release"
  if [ -z "$source_only" ]; then build "$release"; fi
  echo "bin/released/$release"
done
