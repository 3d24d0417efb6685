#!/usr/bin/env bash
# Checks and tests the repository. See usage below.
set -euo pipefail

usage() {
  echo "usage: scripts/test.sh [--quick]

Without --quick, this is the full check: format, linters, shell scripts, known vulnerabilities,
compatibility with the releases, simulated clusters, faults in a real cluster, the docs, the
operator's page in a browser, each fuzz target, and all tests, most of them under the race detector.
As root on Debian, it installs the programs that it needs. A test fails if its program is missing.
The tests of S3 use SeaweedFS, which it installs with micromamba. Without micromamba, they use a fake.

  --quick   check the format, lint the workspace, and run its tests with -short, without the race
            detector. This needs only Go. A test is skipped if its program is missing.

FUZZTIME is the time for each fuzz target in the full check (default 3s; 0s: no fuzzing)."
}

mode=full
for argument; do
  case $argument in
    --quick) mode=quick ;;
    -h | --help) usage && exit 0 ;;
    *) echo "test.sh: unknown argument '$argument': see scripts/test.sh --help" >&2 && exit 2 ;;
  esac
done

# The quick check runs no program but Go's, so it does without dirname, git and grep.
case ${BASH_SOURCE[0]} in
  */*) cd "${BASH_SOURCE[0]%/*}/.." ;;
  *) cd .. ;;
esac

# go.mod asks for a patched toolchain, which arrives as a module; "local" would silently stay with an older one.
export GOTOOLCHAIN=auto

readonly golangci=github.com/golangci/golangci-lint/v2/cmd/golangci-lint@v2.15.0
readonly govulncheck=golang.org/x/vuln/cmd/govulncheck@v1.8.0
readonly apidiff=golang.org/x/exp/cmd/apidiff@v0.0.0-20260908205506-85c1c2202aba
readonly module=github.com/p2pcache/p2pcache wire=transport/internal/wire
readonly tools=$PWD/bin/tools
readonly fuzztime=${FUZZTIME:-3s}

readonly limit=40m # of a package's tests, which wait for nothing as long: beyond it something hangs, on however slow a machine

# step names what comes next, and tells the time since the start.
step() { printf '\n== %d:%02d %s\n' $((SECONDS / 60)) $((SECONDS % 60)) "$*"; }

# retry runs a command that fetches something, and again where that fails: a network may.
retry() {
  local pause
  for pause in 2 5 15 30; do
    "$@" && return
    echo "test.sh: tried again in $pause s: $*" >&2
    sleep "$pause"
  done
  "$@"
}

# need COMMAND PACKAGE installs a Debian package unless its command is there.
need() {
  command -v "$1" >/dev/null && return
  if [ "$(id -u)" != 0 ] || ! command -v apt-get >/dev/null; then
    echo "test.sh: $1 is missing: install the package $2" >&2
    return 1
  fi
  retry packages update && retry packages install -y "$2" >/dev/null
}

# need_file FILE PACKAGE is need for a package without a command.
need_file() { [ -e "$1" ] || need "$1" "$2"; }

# packages is apt-get that asks no question, and waits while another process uses the package database.
packages() { DEBIAN_FRONTEND=noninteractive apt-get -qq -o DPkg::Lock::Timeout=600 -o Acquire::Retries=3 "$@"; }

# seaweedfs installs the S3 server of the tests, and names it to them: see cmd/p2pcache/internal/s3test.
seaweedfs() {
  local -r prefix=$PWD/bin/seaweedfs
  if [ ! -x "$prefix/bin/weed" ]; then
    if ! command -v micromamba >/dev/null; then
      echo "micromamba is missing, so SeaweedFS is not installed: the tests of S3 use a fake server"
      return
    fi
    retry micromamba create --quiet --yes --prefix "$prefix" --override-channels --channel conda-forge seaweedfs >/dev/null
  fi
  export TEST_SEAWEEDFS=$prefix/bin/weed
}

# fetch gets all that is built here: the toolchain, the modules, the tools, which go to bin/tools, and the releases.
fetch() {
  local dir tool
  retry go version >/dev/null
  retry go mod download || echo "not all modules can be had: what is built may not take them"
  for dir in scripts docs/*/; do
    # Here "go mod download" would also get many modules that nothing imports.
    if [ -f "$dir/go.mod" ]; then retry go -C "$dir" list -deps -test work >/dev/null; fi
  done
  for tool in "$golangci" "$govulncheck" "$apidiff"; do GOBIN=$tools retry go install "$tool"; done
  GOWORK=off retry go mod download
  retry scripts/released.sh --all >/dev/null
}

# format checks all Go files but those in bin, which has the sources of the releases.
format() {
  local dir dirs=() unformatted
  for dir in */; do
    if [ "$dir" != bin/ ]; then dirs+=("$dir"); fi
  done
  unformatted=$("$(go env GOROOT)/bin/gofmt" -l "${dirs[@]}")
  [ -z "$unformatted" ] || { echo "gofmt would change: $unformatted" >&2; return 1; }
}

# lint runs vet, staticcheck and other linters on the modules of the workspace.
lint() {
  local dir modules packages=()
  modules=$(go list -m -f '{{.Dir}}')
  while IFS= read -r dir; do packages+=("$dir/..."); done <<<"$modules"
  "$tools/golangci-lint" run --allow-parallel-runners "${packages[@]}"
}

# vulnerabilities PACKAGES fails for what is found, and says so if the database cannot be asked.
vulnerabilities() {
  local out status=0
  out=$(bin/tools/govulncheck "$1" 2>&1) || status=$?
  if [ "$status" = 0 ]; then tail -n 1 <<<"$out" && return; fi
  if [ "$status" != 3 ] && grep -qE 'dial|lookup|timeout|Timeout|connection|EOF|no such host|fetching vulnerabilities' <<<"$out"; then
    echo "not checked: the vulnerability database cannot be reached"
    return
  fi
  echo "$out" >&2
  return 1
}

# api runs apidiff without its line about each internal package.
api() { "$tools/apidiff" "$@" 2> >(grep -v '^Ignoring internal package' >&2); }

# compatibility fails if a program that was built with the packages of any release may not build
# with this tree. New names and new fields are allowed.
compatibility() {
  local releases old changes status=0
  releases=$(scripts/released.sh --all)
  for old in $releases; do
    root_changes "$old" >"$old/changes.txt"
    wire_changes "$old" >>"$old/changes.txt"
    nested_changes "$old" >>"$old/changes.txt"
    if changes=$(grep . "$old/changes.txt"); then
      printf 'incompatible with the release of commit %s:\n%s\n' "${old##*/}" "$changes" >&2
      status=1
    else
      echo "nothing is incompatible with the release of commit ${old##*/}"
    fi
  done
  return "$status"
}

# root_changes RELEASE prints the incompatible changes of the root module. Nobody can import what is
# in cmd and scripts. The nested modules and the aliases of types in wire are compared separately.
root_changes() {
  local changes
  # In a workspace, apidiff would take a nested module for the root.
  (cd "$1" && GOWORK=off retry go mod download && GOWORK=off api -m -w api "$module")
  changes=$(GOWORK=off api -m -incompatible "$1/api" "$module")
  grep -vE ': changed from (.*) to \1$' <<<"${changes//"$module/$wire."/}" |
    grep -vE "^- (\./|package $module/)(cmd|scripts|node/node(prom|admin))/?" || true
}

# wire_changes RELEASE prints the incompatible changes of the types that transport has as aliases.
# apidiff does not look into a type of another package, so it compares the package wire itself.
wire_changes() {
  local package=transport names='[A-Za-z]+' changes
  if [ -d "$1/$wire" ]; then # then only the names that transport had are public
    package=$wire
    names=$(grep -ohE '= wire\.[A-Za-z]+' "$1"/transport/*.go | cut -d. -f2 | paste -sd '|' -)
  fi
  (cd "$1" && api -w package.api "$module/$package")
  changes=$(api -allow-internal -incompatible "$1/package.api" "$module/$wire")
  grep -E "^- (\(\*)?($names)[.:)]" <<<"$changes" | grep -vE '^- [A-Za-z]+: removed$' || true
}

# nested_changes RELEASE prints the incompatible changes of the packages that are modules of their own.
nested_changes() {
  local package
  for package in node/nodeprom node/nodeadmin; do
    if ! [ -d "$1/$package" ]; then continue; fi
    (cd "$1" && api -w package.api "$module/$package")
    api -incompatible "$1/package.api" "$module/$package" | sed "s|^- |- ./$package.|"
  done
}

# fuzz gives each fuzz target some time of its own; its corpus under testdata was run by the tests already.
fuzz() {
  local package target out
  for package in $(go list work); do
    for target in $(go test -list '^Fuzz' "$package" | grep '^Fuzz' || true); do
      echo "$package $target"
      out=$(go test -run '^$' -fuzz "^$target\$" -fuzztime "$fuzztime" "$package" 2>&1) || { echo "$out" >&2; return 1; }
      tail -n 1 <<<"$out"
    done
  done
}

# shellcheck source=scripts/background/steps.sh
source scripts/background/steps.sh

# chaos breaks a cluster.
chaos() {
  scripts/chaos.sh kill9 kills-in-turn stop3 rolling-kept upgrade partition10 noudp unreachable readdress herd restart hostile strangers \
    order order-replicas lock lock-replicas sessions pause-all starve sick restart-all upgrade-all outage \
    --counts --tries 3 --duration 3s --steady 2s --rounds 3 --keys 3000 --rate 200
}

# page drives the operator's page and objects in a browser; screenshots are left in bin/page.
page() {
  go build -o bin/p2pcache ./cmd/p2pcache
  retry npm --prefix scripts/page ci --silent --no-progress
  node scripts/page/test.mjs bin/p2pcache bin/page
  node scripts/page/objects.mjs bin/p2pcache
}

# proofs checks that what scripts/chaos-proof.sh and scripts/simulate-proof.sh switch off is still there.
proofs() {
  scripts/chaos-proof.sh --check
  scripts/simulate-proof.sh --check
}

# modules tests the modules that keep what only they need out of go.mod: scripts and examples.
modules() {
  local dir
  for dir in scripts/go.mod docs/*/go.mod; do
    (cd "$(dirname "$dir")" && go mod verify >/dev/null && go vet ./... && go test -vet=off -timeout "$limit" ./... | grep -v 'no test files')
  done
}

# These tests repeat thousands of times, or with many members, what others do under the race detector.
readonly large=(
  TestNothingOldIsLeftOnceTheOriginHasCaughtUp
  TestMoreThanIsRememberedToBeRefusedIsHandedOver
  TestARollingRestartThatChangesASettingKeepsThePromises
  TestWhatAMemberDropsGrowsWithWhatItHasMissed
  TestThirtyJoinBackToBack
  TestAPartitionHealsWithoutASeedWhenManyHaveDied
  TestMembersFindALostOneThatCameBackAndKnowsNobody
  TestScale
  TestTenThousandConnections
  TestTheOldestSignaturesAreRefusedWhereTooManySign
  TestManySignersLockOutNobody
  TestTheMemoryOfSessionsIsBounded
)
large_pattern="^($(IFS='|' && echo "${large[*]}"))\$"
readonly large_pattern

# tests runs the tests of the workspace, which the linter has vetted. The race detector makes
# computations ten times slower, and finds nothing in tests with one goroutine. What goes on at a time
# in a simulated history also does in the tests of node.
tests() {
  local -r computes='/(hashring|lru|simulation)$' longest='/(node|membership|transport)$'
  local others
  go list work | grep -E "$computes" | xargs go test -vet=off -timeout "$limit"
  go list work | grep -E "$computes" | xargs go test -vet=off -race -run Concurrent -timeout "$limit"
  go test -vet=off -run "$large_pattern" -timeout "$limit" ./node ./node/internal/tenure ./membership ./transport ./transport/internal/auth
  others=$(go list work | grep -vE "$computes|/conformance\$") # that is a step of its own
  # Those with the longest tests come first: at the end, few tests run, and leave processors idle.
  { grep -E "$longest" <<<"$others" && grep -vE "$longest" <<<"$others"; } |
    xargs go test -vet=off -race -skip "$large_pattern" -p 4 -timeout "$limit" # mostly, some of them wait
}

# quick is the check for everyday work. It must need only Go, and at most four minutes on two cores.
quick() {
  step format
  format
  step "lint: vet, staticcheck and others"
  # "go install" asks the network even if the linter is up to date.
  if [ "v$("$tools/golangci-lint" version --short 2>/dev/null)" != "${golangci##*@}" ]; then
    GOBIN=$tools go install "$golangci"
  fi
  lint
  step "tests, with -short"
  # The slowest packages come first. Many tests wait for processes, so several run at a time.
  go test -vet=off -short -skip "$large_pattern" -p 4 -parallel 8 -timeout "$limit" \
    ./cmd/p2pcache ./node ./membership ./transport work
  step passed
}

if [ "$mode" = quick ]; then
  quick
  exit
fi

# A test that lacks a program fails, instead of being skipped: see internal/testenv.
export REQUIRE_TEST_TOOLS=1

need gcc gcc # the race detector links with it
need curl curl
need shellcheck shellcheck
need patch patch
need python3 python3 # an example is a client in Python
if [ "$(uname)" = Linux ]; then
  need systemd-analyze systemd
  need ip iproute2
  need nft nftables
  need wget wget # these are clients and an origin of objects
  need aria2c aria2
  need_file /usr/sbin/nginx nginx-light
fi
need npm npm
need chromium chromium
need prometheus prometheus
compgen -G '/usr/lib/postgresql/*/bin/initdb' >/dev/null || need initdb postgresql # a recipe uses the server
need redis-server redis-server # they are compared with
need haproxy haproxy # its health checks are tested
need memcached memcached
need memccapable libmemcached-tools # these are clients of memcached
need php php-cli
need ruby ruby
need java default-jdk-headless
for client in python3/dist-packages/{pymemcache,pylibmc,django}; do need_file "/usr/lib/$client" "python3-${client##*/}"; done
need_file /usr/share/doc/php-memcached php-memcached
need_file /usr/share/php/Symfony/Component/Cache php-symfony-cache
need_file /usr/share/java/spymemcached.jar libspymemcached-java
need_file /usr/share/doc/ruby-dalli ruby-dalli
need_file /usr/share/doc/libsasl2-modules libsasl2-modules # PHP logs in with it
need perl perl # memcached-tool
need node nodejs
retry npm --prefix scripts/memcached ci --silent --no-progress
# Debian 12 has no package of the exporter.
GOBIN=$tools retry go install github.com/prometheus/memcached_exporter/cmd/memcached_exporter@v0.18.0

step "what it takes"
seaweedfs
fetch
step "go $(go env GOVERSION)"
go mod verify
go mod tidy -diff
step format
format
step "lint: vet, staticcheck and others"
lint
(cd scripts && go mod tidy -diff && ../bin/tools/golangci-lint run --allow-parallel-runners ./...)
step scripts
shellcheck scripts/*.sh scripts/*/*.sh .ci/run
if [ "$(uname)" = Linux ]; then begin chaos; fi
step "simulated clusters"
scripts/simulate.sh --histories 40 --seed 2100000
scripts/simulate.sh --enumerate --every 13
scripts/simulate.sh --check-replay
step vulnerabilities
vulnerabilities work
GOWORK=off vulnerabilities ./... # the root module alone, with the versions that an embedder gets
step "what people install and embed"
scripts/modules.sh
begin page
begin proofs
step "compatibility of the API"
compatibility
if [ "$(uname)" = Linux ]; then
  step "chaos: what is counted, not timed"
  finish chaos
fi
if [ "$fuzztime" != 0s ]; then
  step "fuzz, $fuzztime each"
  fuzz
fi
if [ "$(uname)" = Linux ]; then
  step "objects from real origins: a folder and nginx"
  scripts/conformance.sh folder nginx || { cat bin/conformance.txt && exit 1; }
fi
begin modules
step "docs, from a clean clone"
scripts/docs.sh || [ $? = 2 ] # then it has said what it lacks, such as a free port
begin tests
step "the page, in a browser"
finish page
step "whether the proofs still apply"
finish proofs
step "tests of scripts"
finish modules
step tests
finish tests
