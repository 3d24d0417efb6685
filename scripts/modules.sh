#!/usr/bin/env bash
# Checks what people get who install the command, or embed a node. See usage below.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

usage() {
  cat <<'EOF_USAGE'
usage: scripts/modules.sh [--update [VERSION] | --tags VERSION]

Installs and embeds the commit that is checked out, as people do, but from a local copy of the repository. It fails if

  - a go.mod is not tidy, or the tests in a clone run with other versions than it requires
  - a clone does not build without the repository's address
  - the command from the README's "go install" line does not run a cluster
  - one "go get" does not build docs/examples/shop
  - the changelog's step does not upgrade a program that requires the nested modules of the release

With TEST_TIER=long, it compiles everything again with the oldest Go that go.mod allows. Then it also fails if

  - the tests of a module do not compile with the versions that its go.mod requires
  - the README's "go install" line, or its "go get" line and its program, do not work with the versions of Go that it names
  - a package cannot be imported
  - the command cannot be installed from the tags that scripts/release.sh makes

  --update           let the command require the library of the commit that is checked out. Commit what this changes.
  --update VERSION   let it require a version that has no tags yet. scripts/release.sh --tag does that.
  --tags VERSION     print the names of the two tags that a version needs.
EOF_USAGE
}

readonly module=github.com/p2pcache/p2pcache
readonly command=cmd/p2pcache # the folder of the other module
readonly trial=v0.999.0       # a version that no release has

# In this commit, nodeadmin, nodeprom, pgmemo and internal/pages are modules of their own.
readonly nested_release=e3c5c39d7203

say() { printf 'modules: %s\n' "$*"; }

complain() {
  say "$*"
  failed=1
}

# offer makes Go find the commit that is checked out where it looks for the newest one.
offer() {
  git init --quiet --bare --initial-branch main "$work/repository"
  git rev-parse --path-format=absolute --git-path objects >"$work/repository/objects/info/alternates" # saves a copy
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
tags() { printf '%s\n' "$1" "$command/$1"; }

# require VERSION lets the command require that version of the library.
require() {
  go -C "$command" mod edit -require "$module@$1"
  go -C "$command" mod tidy
  say "the command requires $1"
}

# replace VERSION lets the workspace take that version of the library from its folder.
replace() { sed -i -E "s/ v[^ ]+ => / $1 => /" go.work; }

# update lets the command require the commit that is checked out.
update() {
  local version
  version=$(go list -m -f '{{.Version}}' "$module@main")
  replace "$version"
  require "$version"
}

# update_to VERSION lets the command require a version that has no tags yet. The copy gets the files as they are now under that
# tag. The library's checksum does not cover the command's files, so it also holds if both tags are put on a later commit.
update_to() {
  local commit
  isolate auto
  replace "$1" # go.work is a file of the library
  commit=$(git stash create)
  git push --quiet "$work/repository" "${commit:-HEAD}:refs/tags/$1"
  require "$1"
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

# shop builds docs/examples/shop after one "go get". It begins with the examples' versions of SQLite and OpenTelemetry,
# because the newest ones would change the result over time.
shop() {
  local dir=$work/shop
  cp -R docs/examples/shop "$dir"
  go -C "$dir" mod init example.com/shop
  awk -v ours="$module" '$1 != ours && $2 ~ /^v[0-9]/ { print "-require=" $1 "@" $2 }' docs/examples/go.mod |
    xargs go -C "$dir" mod edit
  go -C "$dir" get "$module@main" .
  go -C "$dir" build -o /dev/null . || complain "docs/examples/shop does not build after one \"go get\""
}

# upgrade checks the changelog's step for a program that requires the nested modules.
# shellcheck disable=SC2016 # the backquotes are Markdown
upgrade() {
  local dir=$work/upgrade step used=("$module"/node{,/nodeadmin,/nodeprom,/pgmemo})
  if ! step=$(grep -oE '`go get [^`]*@none[^`]*`' CHANGELOG.md | tr -d '`'); then
    complain "CHANGELOG.md has no \"go get\" line that drops the nested modules"
    return
  fi
  program "$dir" "${used[@]}" "$module/node/pgmemo/sqlcache"
  go -C "$dir" get "${used[@]/%/@$nested_release}"
  go -C "$dir" mod tidy
  (cd "$dir" && sh -c "${step//@latest/@main}") # once there are tags, @latest is not this commit
  go -C "$dir" build -o /dev/null . || complain "after \"$step\", a program of commit $nested_release does not build"
}

# install runs the README's "go install" line.
install() {
  if (cd "$work" && sh -c "$install_line"); then
    say "$("$GOBIN/p2pcache" version)"
  else
    complain "\"$install_line\" fails. If the library has changed: scripts/modules.sh --update"
    return 1
  fi
}

# run_cluster starts three members of the installed command, and reads a value through another one than it was written to.
run_cluster() {
  local -r p2pcache=$GOBIN/p2pcache
  local i listen gossip servers=() join=()
  for i in 0 1 2; do
    mkfifo "$work/ready$i"
    "$p2pcache" serve --listen 127.0.0.1:0 --gossip 127.0.0.1:0 --group notes=1MiB ${join[@]+"${join[@]}"} >"$work/ready$i" &
    members+=($!)
    read -r _ _ listen gossip <"$work/ready$i"
    servers+=("${listen#listen=}")
    join=(--join "${gossip#gossip=}")
  done
  export P2PCACHE_TIMEOUT=1m
  "$p2pcache" members --wait --expect 3 --server "${servers[0]}" >&2
  "$p2pcache" put notes greeting hello --server "${servers[1]}" >&2
  [ "$("$p2pcache" get notes greeting --server "${servers[2]}")" = hello ] || complain "the cluster has lost a value"
  stop_members
}

stop_members() {
  if ((${#members[@]} == 0)); then return; fi
  kill -KILL "${members[@]}" || true
  wait
  members=()
}

# release makes a release in a copy of the repository. The command must then be installed by its version, with that version of the
# library. It comes last, because @latest means this release from then on.
release() {
  local copy=$work/release others
  git clone --quiet --branch main "$work/repository" "$copy"
  git -C "$copy" config user.name nobody
  git -C "$copy" config user.email nobody@localhost
  git -C "$copy" config commit.gpgSign false
  "$copy/scripts/release.sh" --tag "$trial" >&2
  git -C "$copy" push --quiet --tags origin main
  if ! go install "$module/$command@$trial"; then
    complain "the command cannot be installed from the tags of scripts/release.sh"
    return
  fi
  others=$(go version -m "$GOBIN/p2pcache" | awk -v m="$module" -v v="$trial" '$1 ~ /^(mod|dep)$/ && index($2, m) == 1 && $3 != v')
  if [ -n "$others" ]; then complain "the command of $trial is built from:"$'\n'"$others"; fi
  [[ $("$GOBIN/p2pcache" version) == "p2pcache $trial "* ]] || complain "the command of $trial tells another version"
  go -C "$copy/$command" mod tidy -diff || complain "the checksums that scripts/release.sh commits are not those of its tags"
}

# lag says so if the command that people install has an older node than this commit.
lag() {
  local required
  required=$(go -C "$command" list -m -f '{{.Version}}' "$module")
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
    complain "go.work has to replace the version that the command requires: scripts/modules.sh --update"
}

# tidy checks that each module has no other requirements than it needs.
tidy() {
  local dir
  for dir in . "$command"; do
    go -C "$dir" mod tidy -diff >&2 || complain "$dir/go.mod has to change: see CONTRIBUTING.md"
  done
}

# build_alone checks that each module builds with what its go.mod requires. "go list -export"
# compiles the packages and their tests, and links nothing.
build_alone() {
  local dir
  for dir in . "$command"; do
    go -C "$dir" list -export -test ./... >/dev/null || complain "$dir/go.mod has to change: see CONTRIBUTING.md"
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
  for dir in . "$command"; do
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
  stop_members
  if [ "$status" != 0 ]; then cat "$work/log"; fi
  rm -rf "$work"
}

check() {
  read_readme
  say "each go.mod is tidy, and the tests run with its versions"
  tidy
  same_versions
  say "a clone has both modules"
  work_alone
  lag
  GOTOOLCHAIN=$(go env GOVERSION) # outside the clone, the installed Go would compile everything again
  GOFLAGS+=" '-gcflags=$module/...=-N -l -dwarf=false'" # the build cache has only the packages of others
  say "the installed command runs a cluster"
  install
  run_cluster
  say "one \"go get\" builds the shop"
  shop
  say "the changelog's step upgrades a program that requires the nested modules"
  upgrade
  if [ "${TEST_TIER:-}" = long ]; then check_long; fi
  return "$failed"
}

check_long() {
  say "the tests of each module compile with what it requires"
  build_alone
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
  say "the command can be installed from the tags of a release"
  release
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
members=() # the processes of run_cluster
main "$@"
