# shellcheck shell=bash
# What the scripts share that prove a test by switching a mechanism off. They source this file in the
# root of the repository, after they have defined say.

# field prints what a patch says after some words and a colon.
field() { sed -n "s/^$2: //p" "$1"; }

# patched copies the tree to a folder and applies a patch there, at the place that it was made for.
# If the variable check is set, the copy has only the files that the patch changes.
patched() {
  local patch=$1 copy=$2 files=(.)
  if [ -n "${check:-}" ]; then mapfile -t files < <(sed -n 's|^+++ b/||p' "$patch"); fi
  git ls-files -z --cached --others --exclude-standard -- "${files[@]}" | tar -c --null -T - -f - | tar -x -f - -C "$copy"
  if ! patch -d "$copy" -p1 --fuzz=0 --quiet <"$patch"; then
    say "$patch does not apply any more: make it again"
    return 1
  fi
}

# compiles builds the packages that a patch has changed in a copy. It lays the changed files over this
# tree, so all else comes from the build cache. Their importers are built only if a line of a
# declaration changes, because that takes several times as long.
compiles() {
  local patch=$1 copy=$2 file replaced='' packages=()
  while read -r file; do
    replaced+="${replaced:+, }\"$file\": \"$copy/$file\""
    packages+=("./${file%/*}")
  done < <(sed -n 's|^+++ b/||p' "$patch")
  if grep -qE $'^[-+](func|type|var|const|\t[A-Z])' "$patch"; then packages+=(./node); fi
  echo "{\"Replace\": {$replaced}}" >"$copy/overlay.json"
  go build -overlay "$copy/overlay.json" -gcflags='-N -l -dwarf=false' "${packages[@]}"
}
