# shellcheck shell=bash
# shellcheck disable=SC2154 # the variables of the files that are sourced first
# Compares the API with that of each release. Source it after install.sh.

readonly module=github.com/p2pcache/p2pcache wire=transport/internal/wire
readonly apis=$PWD/bin/api # has a folder for this tree, and one for each release

# compatibility fails if a program that was built with the packages of any release may not build
# with this tree. New names and new fields are allowed.
compatibility() {
  local releases old changes status=0
  need_tool apidiff
  releases=$(retry scripts/released.sh --source --all)
  rm -rf "$apis"
  write_api . "$apis/current"
  for old in $releases; do
    write_api "$old" "$apis/${old##*/}"
    public_changes "$old" >"$old/changes.txt"
    wire_changes "$old" >>"$old/changes.txt"
    if changes=$(grep . "$old/changes.txt"); then
      printf 'incompatible with the release of commit %s:\n%s\n' "${old##*/}" "$changes" >&2
      status=1
    else
      echo "nothing is incompatible with the release of commit ${old##*/}"
    fi
  done
  return "$status"
}

# public_packages TREE prints the packages that programs can import, relative to the tree.
public_packages() {
  retry go -C "$1" list -find -f '{{if and .GoFiles (ne .Name "main")}}{{.ImportPath}}{{end}}' work |
    sed "s|^$module/||" | grep -vE '(^|/)internal(/|$)|^(cmd|scripts)/'
}

# write_api TREE DIR writes a file for each public package of a tree, and for wire. "apidiff -w"
# would type-check the source of all dependencies for each, which takes seconds. Its format is the
# path and then the compiler's export data, most of which the build cache has already.
write_api() {
  local packages archives path archive file
  packages=$(public_packages "$1")
  if [ -d "$1/$wire" ]; then packages+=$'\n'$wire; fi
  # shellcheck disable=SC2001,SC2046 # one argument for each package
  archives=$(retry go -C "$1" list -export -f '{{.ImportPath}} {{.Export}}' $(sed "s|^|$module/|" <<<"$packages"))
  while read -r path archive; do
    file=$2/${path#"$module/"}.api
    mkdir -p "${file%/*}"
    echo "$path" >"$file"
    export_data "$archive" >>"$file"
  done <<<"$archives"
}

# export_data ARCHIVE prints what the first file of a compiled package has between the lines $$B and
# $$. The headers of the archive and of that file take 68 bytes, and the latter ends with the size.
# shellcheck disable=SC2016 # the dollar signs are literal
export_data() {
  local -r headers=68 marker=4
  local size begin
  size=$(LC_ALL=C awk 'NR == 2 { print $6; exit }' "$1")
  begin=$(LC_ALL=C grep -a -b -m 1 -x -F '$$B' "$1")
  head -c $((headers + size - marker)) "$1" | tail -c +$((${begin%%:*} + marker + 1))
}

# api_changes RELEASE OLD NEW prints the incompatible changes from a package of a release to one of
# this tree.
api_changes() {
  "$tools/apidiff" -allow-internal -incompatible "$apis/${1##*/}/$2.api" "$apis/current/$3.api"
}

# public_changes RELEASE prints the incompatible changes of the public packages. Types that have
# moved to wire and left an alias are compared separately. The text of the constant pgmemo.Schema
# may change: the step upgrades tests that it suits the releases.
public_changes() {
  local packages package changes
  packages=$(public_packages "$1")
  for package in $packages; do
    if ! [ -f "$apis/current/$package.api" ]; then
      echo "- package $module/$package: removed"
      continue
    fi
    changes=$(api_changes "$1" "$package" "$package")
    sed -E -e "s|$module/$wire\.||g" -e "s|^- |- ./$package.|" <<<"$changes" |
      grep -vE -e ': changed from (.*) to \1$' -e '^- \./node/pgmemo\.Schema: value changed ' || true
  done
}

# wire_changes RELEASE prints the incompatible changes of the types that transport has as aliases.
# apidiff does not look into a type of another package, so it compares the package wire itself.
wire_changes() {
  local package=transport names='[A-Za-z]+' changes
  if [ -d "$1/$wire" ]; then # then only the names that transport had are public
    package=$wire
    names=$(grep -ohE '= wire\.[A-Za-z]+' "$1"/transport/*.go | cut -d. -f2 | paste -sd '|' -)
  fi
  changes=$(api_changes "$1" "$package" "$wire")
  grep -E "^- (\(\*)?($names)[.:)]" <<<"$changes" | grep -vE '^- [A-Za-z]+: removed$' || true
}
