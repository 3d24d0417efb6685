#!/usr/bin/env bash
# Checks what people get who install the command, or embed a node. See usage below.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

usage() {
  cat <<'EOF_USAGE'
usage: scripts/modules.sh [--update [VERSION] | --tags VERSION]

Installs and embeds the commit that is checked out, as people do, but from a local copy of the repository. It fails if

  - a module does not build with the versions that its go.mod requires, or the tests in a clone run with other versions
  - a clone does not build without the repository's address
  - the README's "go install" line, or its "go get" line and its program, do not work with the versions of Go that it names
  - a package cannot be imported, or an upgrade from a release takes more than "go mod tidy" and the changelog's "go get" line
  - a library module of release 4 or later does not build with today's version of a module that it requires
  - the command cannot be installed from the tags that scripts/release.sh makes

It upgrades programs and modules of the oldest and the newest release, and with TEST_TIER=long of all.

  --update           let all modules require the commit that is checked out. Commit what this changes.
  --update VERSION   let them require a version that has no tags yet. scripts/release.sh --tag does that.
  --tags VERSION     print the names of the tags that a version needs, one for each module.
EOF_USAGE
}

readonly module=github.com/p2pcache/p2pcache
readonly trial=v0.999.0 # a version that no release has

# Each may require those before it.
readonly nested=(node/pgmemo node/nodeprom internal/pages node/nodeadmin cmd/p2pcache)

say() { printf 'modules: %s\n' "$*"; }

complain() {
  say "$*"
  failed=1
}

# offer makes Go find the commit that is checked out where it looks for the newest one.
offer() {
  git init --quiet --bare --initial-branch main "$work/repository"
  git push --quiet --tags "$work/repository" HEAD:refs/heads/main
  export GIT_CONFIG_COUNT=1 GIT_CONFIG_KEY_0="url.file://$work/repository.insteadOf" GIT_CONFIG_VALUE_0="https://$module"
  export GONOPROXY=$module GONOSUMDB=$module GOWORK=off GOTOOLCHAIN=auto GOFLAGS="${GOFLAGS:-} -modcacherw" GOBIN=$work/bin
}

# isolate TOOLCHAIN switches to that Go, and to a new module cache that is filled from the user's. Go never downloads a version
# twice, so a version that is only tried must stay out of the user's cache. With -trimpath, the build cache still works.
isolate() {
  local root cache proxy
  root=$(GOTOOLCHAIN=$1 go env GOROOT) cache=$(go env GOMODCACHE) proxy=$(go env GOPROXY)
  export PATH=$root/bin:$PATH GOROOT=$root GOTOOLCHAIN=local GOFLAGS="$GOFLAGS -trimpath"
  export GOMODCACHE=$work/cache GOPROXY=file://$cache/cache/download,$proxy
}

# tags VERSION prints the tags of a version. Go finds a nested module only by a tag that begins with its folder.
tags() { printf '%s\n' "$1" "${nested[@]/%//$1}"; }

# require DIR VERSION lets a nested module require that version of the modules before it.
require() {
  local other
  go -C "$1" mod edit -require "$module@$2"
  for other in "${nested[@]}"; do
    if [ "$other" = "$1" ]; then break; fi
    go -C "$1" mod edit -require "$module/$other@$2"
  done
  go -C "$1" mod tidy
}

# replace VERSION lets the workspace take that version of each module from its folder.
replace() { sed -i -E "s/ v[^ ]+ => / $1 => /" go.work; }

# update lets the nested modules require the commit that is checked out.
update() {
  local version dir
  version=$(go list -m -f '{{.Version}}' "$module@main")
  replace "$version"
  for dir in "${nested[@]}"; do require "$dir" "$version"; done
  say "all modules require $version"
}

# offer_files TAG offers the files as they are now, committed or not, under a tag that only the copy has.
offer_files() {
  local commit
  commit=$(git stash create)
  git push --quiet "$work/repository" "${commit:-HEAD}:refs/tags/$1"
}

# update_to VERSION lets the nested modules require a version that has no tags yet. A module's checksum covers only its own files,
# and each module is offered after its last change. So the checksums also hold if all tags are put on one later commit.
update_to() {
  local dir
  isolate auto
  replace "$1" # go.work is a file of the root module
  offer_files "$1"
  for dir in "${nested[@]}"; do
    require "$dir" "$1"
    offer_files "$dir/$1"
  done
  say "all modules require $1"
}

# program DIR IMPORT... begins a program that imports packages.
program() {
  local dir=$1
  shift
  mkdir "$dir"
  go -C "$dir" mod init example.com/program
  printf 'package main\n\nimport (\n' >"$dir/main.go"
  printf '\t_ "%s"\n' "$@" >>"$dir/main.go"
  printf ')\n\nfunc main() {}\n' >>"$dir/main.go"
}

# readme PATTERN prints what the README has for the group in the pattern. It fails unless all matches agree.
readme() {
  local found
  found=$(tr '\n' ' ' <README.md | grep -oE "$1" | sed -E "s/$1/\\1/" | sort -u)
  if [ -z "$found" ] || [[ $found == *$'\n'* ]]; then
    say "README.md must have one answer for $1, and has: $found" >&2
    return 1
  fi
  echo "$found"
}

# read_readme takes the commands and the versions of Go from the README.
# shellcheck disable=SC2016 # the backquotes are Markdown
read_readme() {
  install_line=$(readme '`(go install [^`]*)`')
  get_line=$(readme '`(go get [^`]*)`')
  needed_go=go$(readme 'needs Go ([0-9.]+) or newer').0
  oldest_go=go$(readme 'older Go, from ([0-9.]+) on').0
  awk '/^```/ { inside = $0 == "```go"; next } inside' README.md >"$work/readme.go"
}

# switch_go checks that the oldest Go that the README names downloads one that can install the command. It compiles
# nothing.
switch_go() {
  local dry_run=${install_line/go install/go install -n}
  (cd "$work" && GOTOOLCHAIN=$oldest_go+auto sh -c "$dry_run" 2>"$work/switch") ||
    complain "$oldest_go does not download a Go that installs the command: $(tail -n 5 "$work/switch")"
}

# embed follows the README in a new module: its "go get" line, and then a build of its program.
# A test in docs/examples runs the program.
embed() {
  local dir=$work/embed
  mkdir "$dir"
  go -C "$dir" mod init example.com/program
  (cd "$dir" && sh -c "$get_line")
  cp "$work/readme.go" "$dir/main.go"
  go -C "$dir" build . || complain "after \"$get_line\", the README's program does not build"
}

# packages lists the packages that programs can import.
packages() { GOWORK='' go list -f '{{if and .GoFiles (ne .Name "main")}}{{.ImportPath}}{{end}}' work | grep -vE '/(internal|cmd)/'; }

# import_all checks that a program can import each package.
import_all() {
  local all
  mapfile -t all < <(packages)
  program "$work/all" "${all[@]}"
  go -C "$work/all" get "$module@main"
  go -C "$work/all" mod tidy
  go -C "$work/all" build -o /dev/null . || complain "not all packages can be imported"
}

# upgrade COMMIT checks that a program of that release needs nothing but "go mod tidy".
upgrade() {
  local dir=$work/upgrade-$1 used=("$module/node" "$module/node/nodeprom" "$module/node/protocodec")
  program "$dir" "${used[@]}"
  go -C "$dir" get "${used[@]/%/@$1}"
  go -C "$dir" mod tidy
  go -C "$dir" get "$module@main"
  go -C "$dir" mod tidy
  go -C "$dir" build -o /dev/null . || complain "a program that embeds commit $1 cannot be upgraded"
}

# upgrade_nodeadmin COMMIT checks the "go get" line of docs/upgrading.md for a program of release 2 or 3 that imports nodeadmin.
# shellcheck disable=SC2016 # the backquotes are Markdown
upgrade_nodeadmin() {
  local dir=$work/nodeadmin-$1 used=("$module/node" "$module/node/nodeadmin") line
  line=$(sed -n '/^## From release 3/,/^## /p' docs/upgrading.md | grep -oE '`go get [^`]*`' | tr -d '`') || true
  program "$dir" "${used[@]}"
  go -C "$dir" get "${used[@]/%/@$1}"
  go -C "$dir" mod tidy
  (cd "$dir" && sh -c "${line//@latest/@main}") # once there are tags, @latest is not this commit
  go -C "$dir" mod tidy
  go -C "$dir" build -o /dev/null . || complain "docs/upgrading.md does not upgrade a program with nodeadmin of commit $1"
}

# libraries COMMIT prints the paths of the nested modules that a release has, without the command.
libraries() {
  local dir
  for dir in "${nested[@]}"; do
    if [[ $dir != cmd/* && -n $(git ls-tree "$1" -- "$dir/go.mod") ]]; then echo "$module/$dir"; fi
  done
}

# build_released COMMIT upgrades the modules of a release one at a time, beginning with the root. After each step, all packages
# of the modules that are still the release's must build. "go get" upgrades what a module requires, but not what requires it.
build_released() {
  local dir=$work/released-$1 upgraded=$module old
  mapfile -t old < <(libraries "$1")
  mkdir "$dir"
  go -C "$dir" mod init example.com/program
  go -C "$dir" get "${old[@]/%/@$1}"
  while [ "${#old[@]}" -gt 0 ]; do
    go -C "$dir" get "$upgraded@main"
    if ! go -C "$dir" build -mod=mod "${old[@]/%//...}"; then
      complain "the modules of commit $1 do not build with today's $upgraded: see docs/internals/compatibility.md"
      return
    fi
    upgraded=${old[0]}
    old=("${old[@]:1}")
  done
}

# install runs the README's "go install" line.
install() {
  if (cd "$work" && sh -c "$install_line"); then
    say "$("$GOBIN/p2pcache" version)"
  else
    complain "\"$install_line\" fails"
  fi
}

# release makes a release in a copy of the repository. The command must then be installed by its version, with that version of all
# our modules. It comes last, because @latest means this release from then on.
release() {
  local copy=$work/release others
  git clone --quiet --branch main "$work/repository" "$copy"
  git -C "$copy" config user.name nobody
  git -C "$copy" config user.email nobody@localhost
  git -C "$copy" config commit.gpgSign false
  "$copy/scripts/release.sh" --tag "$trial" >&2
  git -C "$copy" push --quiet --tags origin main
  if ! go install "$module/cmd/p2pcache@$trial"; then
    complain "the command cannot be installed from the tags of scripts/release.sh"
    return
  fi
  others=$(go version -m "$GOBIN/p2pcache" | awk -v m="$module" -v v="$trial" '$1 ~ /^(mod|dep)$/ && index($2, m) == 1 && $3 != v')
  if [ -n "$others" ]; then complain "the command of $trial is built from:"$'\n'"$others"; fi
  [[ $("$GOBIN/p2pcache" version) == "p2pcache $trial "* ]] || complain "the command of $trial tells another version"
  go -C "$copy/cmd/p2pcache" mod tidy -diff || complain "the checksums that scripts/release.sh commits are not those of its tags"
}

# lag says so if the command that people install has an older node than this commit.
lag() {
  local required
  required=$(go -C cmd/p2pcache list -m -f '{{.Version}}' "$module")
  if ! git diff --quiet "${required##*-}" HEAD -- '*.go' ':!*_test.go' ':!cmd' ':!docs' ':!scripts'; then
    say "the command requires ${required##*-}, and packages have changed since: scripts/modules.sh --update"
  fi
}

# work_alone checks that in a clone, Go looks for none of the repository's own modules in the
# network. Everything else comes from the module cache.
work_alone() {
  local cache
  cache=$(go env GOMODCACHE)/cache/download
  GOWORK='' GOTOOLCHAIN=local GOMODCACHE=$work/modules GOPROXY=file://$cache GOVCS=$module:off "$(go env GOROOT)/bin/go" list -m all >/dev/null ||
    complain "go.work has to replace the versions that the modules require: scripts/modules.sh --update"
}

# build_alone checks that each module builds with what its go.mod requires, and has no other
# requirements. "go list -export" compiles the packages and their tests, and links nothing. The
# build cache has only the root module already, so the others are not optimized.
build_alone() {
  local dir list=(list -export -test)
  for dir in . "${nested[@]}"; do
    if ! { go -C "$dir" mod tidy -diff && go -C "$dir" "${list[@]}" ./... >/dev/null; }; then
      complain "$dir/go.mod has to change: see CONTRIBUTING.md"
    fi
    list=(list -export -test "-gcflags=$module/...=-N -l -dwarf=false")
  done
}

# versions DIR prints the modules of others that a module and its tests are built from.
versions() {
  go -C "$1" list -deps -test -f '{{with .Module}}{{.Path}} {{.Version}}{{end}}' ./... | sed "\\#^$module#d" | sort -u
}

# same_versions checks that the workspace selects the versions that each module selects alone. Otherwise the tests would run with
# other code than people get.
same_versions() {
  local dir
  for dir in . "${nested[@]}"; do
    versions "$dir" >"$work/alone"
    GOWORK='' versions "$dir" >"$work/together"
    if ! cmp --silent "$work/alone" "$work/together"; then
      complain "$dir/go.mod has to require what the tests run with:"$'\n'"$(comm -13 "$work/alone" "$work/together")"
    fi
  done
}

# finish shows what the Go command said, but only after a failure.
finish() {
  local status=$?
  if [ "$status" != 0 ]; then cat "$work/log"; fi
  rm -rf "$work"
}

check() {
  local commits commit
  read_readme
  mapfile -t commits < <(scripts/released.sh --commits)
  say "each module builds with what it requires"
  build_alone
  say "the tests run with these versions"
  same_versions
  say "a clone has all modules"
  work_alone
  lag
  say "$oldest_go downloads a newer Go"
  switch_go
  isolate "$needed_go"
  GOFLAGS+=" '-gcflags=all=-N -l -dwarf=false'" # this Go compiles everything, and little of it runs
  say "$needed_go builds the README's program"
  embed
  say "$needed_go installs the command"
  install
  say "each package can be imported"
  import_all
  say "a program of the oldest release, and one of the newest, can be upgraded"
  upgrade "${commits[0]}"
  upgrade "${commits[${#commits[@]} - 1]}"
  if [ "${TEST_TIER:-}" = long ]; then
    say "so can those of the other releases"
    for commit in "${commits[@]:1:${#commits[@]}-2}"; do upgrade "$commit"; done
    for commit in "${commits[@]:1:2}"; do upgrade_nodeadmin "$commit"; done # releases 2 and 3
  fi
  say "the modules of release 4, and those of the newest, build with today's"
  build_released "${commits[3]}"
  build_released "${commits[${#commits[@]} - 1]}"
  if [ "${TEST_TIER:-}" = long ]; then
    say "so do those of the releases in between"
    for commit in "${commits[@]:4:${#commits[@]}-5}"; do build_released "$commit"; done
  fi
  say "the command can be installed from the tags of a release"
  release
  return "$failed"
}

main() {
  local step
  case $#:${1:-} in
    0:) step=(check) ;;
    1:--update) step=(update) ;;
    2:--update) step=(update_to "$2") ;;
    2:--tags) tags "$2" && exit 0 ;;
    1:-h | 1:--help) usage && exit 0 ;;
    *) usage >&2 && exit 2 ;;
  esac
  work=$(mktemp -d)
  trap finish EXIT
  exec 2>"$work/log"
  offer
  "${step[@]}"
}

failed=0
main "$@"
