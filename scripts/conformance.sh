#!/usr/bin/env bash
# Tests objects with real origins and real clients. See usage below.
set -euo pipefail

usage() {
  echo "usage: scripts/conformance.sh [ORIGIN...]

Downloads objects through a cluster of three members, with curl, wget and aria2c, and prints how many
cases pass. The objects are cold, warm, partly cached, just published or replaced. The origins are
folder, nginx, apache, rclone and seaweedfs; the default is all. It needs Linux, and uses only loopback.

If an object was replaced before a download began, no client may succeed with a file that the origin
never had. If it is replaced meanwhile, no reply may mix versions. ".ci/run long" runs the cases
of nginx and the folder, and .ci/run a sample of them.

As root on Debian, it installs the programs that it needs. It installs rclone and SeaweedFS with
micromamba, into bin. The whole output of the test is left in bin/conformance.txt.

  P2PCACHE         the binary to test (default: it is built)
  TEST_SEAWEEDFS   the path of SeaweedFS's program, weed
  CASES            a pattern for STATE/SIZE/CLIENT, such as replaced/large/wget (default: all)"
}

readonly all=(folder nginx apache rclone seaweedfs)
for argument; do
  case $argument in
    folder | nginx | apache | rclone | seaweedfs) ;;
    -h | --help) usage && exit 0 ;;
    *) echo "conformance.sh: unknown argument '$argument': see scripts/conformance.sh --help" >&2 && exit 2 ;;
  esac
done
if [ $# = 0 ]; then set -- "${all[@]}"; fi

fail() { echo "conformance.sh: $*" >&2 && exit 1; }

[ "$(uname)" = Linux ] || fail "it needs Linux"
binary=${P2PCACHE:+$(realpath -e "$P2PCACHE")}
cd "$(dirname "${BASH_SOURCE[0]}")/.."
source scripts/check/install.sh
export REQUIRE_TEST_TOOLS=1 PATH=$PWD/bin/rclone/bin:$PATH
readonly log=bin/conformance.txt

need curl wget aria2c=aria2
for origin; do
  case $origin in
    nginx) need nginx=nginx-light ;;
    apache) need apache2=apache2-bin ;;
    rclone) [[ $(rclone serve s3 --help 2>&1) == *--etag-hash* ]] || need_forge rclone rclone ;; # Debian 12's has no S3 server
    seaweedfs)
      [ -n "${TEST_SEAWEEDFS:-}" ] || need_forge weed seaweedfs
      export TEST_SEAWEEDFS=${TEST_SEAWEEDFS:-$PWD/bin/seaweedfs/bin/weed}
      ;;
  esac
done

mkdir -p bin
status=0
go test -v -vet=off -count=1 -parallel 8 -timeout 40m -run "././${CASES:-}" ./cmd/p2pcache/internal/conformance \
  -args -origins "$(IFS=, && echo "$*")" -binary "$binary" >"$log" 2>&1 || status=$?

# The name of a case is TEST/ORIGIN/STATE/SIZE/CLIENT.
awk '$1 == "---" && split($3, name, "/") == 5 {
  origin = name[2]
  if (!cases[origin]++) order[++origins] = origin
  if ($2 == "PASS:") passed[origin]++; else print "failed:", substr($3, index($3, "/") + 1)
}
END {
  for (i = 1; i <= origins; i++) {
    origin = order[i]
    printf "%-10s %d of %d\n", origin, passed[origin], cases[origin]
    all += cases[origin]; good += passed[origin]
  }
  printf "%d of %d cases pass\n", good, all
  exit !all
}' "$log" || status=1
[ "$status" = 0 ] || fail "the test has failed, or no case has run: see $log"
