#!/usr/bin/env bash
# Shows that the tests detect a broken promise. See usage below.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

usage() {
  cat <<'EOF_USAGE'
usage: scripts/proof.sh [--list | --check] [NAME...]

Shows that the tests detect a broken promise. Each file scripts/proofs/NAME.patch breaks one, and
begins with these lines:

  promise:  what p2pcache guarantees
  defect:   how the patch breaks that
  check:    a shell command that tests the promise
  finding:  an extended regular expression for the line in which the check reports the defect

A proof holds if the check passes without the patch, and fails with that finding once the patch is
applied. Checks run in a copy of the working tree. Some need Linux or PostgreSQL.

  --list    print the name and the promise of each proof
  --check   only verify that each patch applies and compiles, and that the test it names exists

Without names, all proofs are selected. The exit code is 1 if a proof fails, and 2 if the command
line is invalid.
EOF_USAGE
}

source scripts/check/install.sh

# A test that lacks a program fails, instead of being skipped: see internal/testenv.
export REQUIRE_TEST_TOOLS=1

# The functions below work on the proof in the variables name and patch.

field() { sed -n "s/^$1: *//p" "$patch"; }

# fail ends the subshell of one proof.
fail() {
  echo "FAIL $name: $*" >&2
  exit 1
}

fail_with_output() {
  tail -n 20 "$work/output" >&2
  fail "$@"
}

# apply_in DIR allows no fuzz, which could move the defect to similar code.
apply_in() {
  patch -d "$1" -p1 --fuzz=0 --force --quiet <"$patch" || fail "the patch does not apply"
}

verify_header() {
  local key
  for key in promise defect check finding; do
    if [ -z "$(field "$key")" ]; then fail "the header has no $key"; fi
  done
  if [[ $(field check) =~ -run\ (Test[[:alnum:]_]+)\ (\./[^ ]+) ]]; then
    local -r test=${BASH_REMATCH[1]} package=${BASH_REMATCH[2]}
    grep -qs "^func $test(" "$package"/*_test.go || fail "$package has no $test"
  fi
}

# compile builds only the patched packages, without optimization. With an overlay, their
# dependencies come from the build cache.
compile() {
  local -r dir=$work/overlay/$name
  local file replaced='' packages=()
  while read -r file; do
    mkdir -p "$dir/${file%/*}"
    cp "$file" "$dir/$file" || fail "the patch does not apply"
    replaced+="${replaced:+, }\"$file\": \"$dir/$file\""
    packages+=("./${file%/*}")
  done < <(sed -n 's|^+++ b/||p' "$patch")
  apply_in "$dir"
  echo "{\"Replace\": {$replaced}}" >"$dir/overlay.json"
  go build -overlay "$dir/overlay.json" -gcflags='-N -l -dwarf=false' "${packages[@]}" ||
    fail "the patch does not compile"
}

# copy_tree includes uncommitted changes, and the history, which some checks read.
copy_tree() {
  rm -rf "$work/tree"
  git clone --quiet --shared --no-checkout . "$work/tree" || return
  git ls-files -z --cached --others --exclude-standard |
    tar -c --null -T - -f - | tar -x -f - -C "$work/tree"
}

# run_check sets TMPDIR, because a failed check leaves its logs there.
run_check() { (cd "$work/tree" && TMPDIR=$work bash -c "$(field check)") >"$work/output" 2>&1; }

finding() { grep -m 1 -oE -e "$(field finding)" "$work/output"; }

prove() {
  copy_tree || fail "cannot copy the working tree"
  # A chaos scenario that fails on an overloaded machine is inconclusive, and exits with 0.
  if ! run_check || finding >/dev/null; then
    fail_with_output "the check fails without the patch"
  fi
  apply_in "$work/tree"
  if run_check; then fail_with_output "the check passes with the patch"; fi
  finding >/dev/null || fail_with_output "the check fails, but without the expected finding"
}

run_proof() {
  if [ "$mode" = list ]; then
    printf '%-22s %s\n' "$name" "$(field promise)"
    return
  fi
  verify_header
  compile
  if [ "$mode" = check ]; then
    echo "ok   $name: applies and compiles"
    return
  fi
  prove
  echo "ok   $name: detected: $(finding)"
}

mode=prove
patches=()
for argument; do
  case $argument in
    -h | --help) usage && exit 0 ;;
    --list | --check) mode=${argument#--} ;;
    *)
      if ! [ -f "scripts/proofs/$argument.patch" ]; then
        echo "proof.sh: unknown proof or flag '$argument': see --list and --help" >&2
        exit 2
      fi
      patches+=("$PWD/scripts/proofs/$argument.patch")
      ;;
  esac
done
if ((${#patches[@]} == 0)); then patches=("$PWD"/scripts/proofs/*.patch); fi

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
chmod a+x "$work" # under root, the tests run PostgreSQL as another user
compile_faster    # its -trimpath lets the copy share the build cache

status=0
for patch in "${patches[@]}"; do
  name=$(basename "$patch" .patch)
  (run_proof) || status=1
done
exit "$status"
