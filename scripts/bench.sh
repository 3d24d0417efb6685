#!/usr/bin/env bash
# Measures p2pcache beside what a user would pick instead. See usage below.
set -euo pipefail

readonly all=(shop getorload production blog handoff postgres remote local misses writes servers encryption memcached downloads snapshot costs deploys hitratio)

usage() {
  cat <<'EOF'
usage: scripts/bench.sh [OPTION...] [BENCHMARK...] [FLAG...]

  shop        three instances with node/memo over PostgreSQL, beside Redis with rueidis and go-redis
  getorload   hits, cold misses and updates with a function in each call, beside rueidisaside
  production  workloads of production caches, beside Redis, memcached and groupcache
  blog        a blog with GORM and sqlcache, beside no cache
  handoff     a member with a million entries leaves under traffic
  postgres    node/pgmemo: the latency of invalidations, and the cost of triggers and polls
  remote      gets and sets of values that another process holds
  local       gets and sets within one process, and the memory of an entry
  misses      the CPU time of cold gets and the memory of an entry, beside groupcache, Redis and otter
  writes      the CPU time of invalidations and replicated sets, beside Redis
  servers     the CPU time of HTTP requests to the command, beside memcached and nginx
  encryption  remote gets and the shop, with and without encryption
  memcached   a single member and pipelines by the memcached protocol, beside memcached
  downloads   a cached object of 1 GiB and cold ranges, beside nginx
  snapshot    saving and restoring 1 GiB, beside a plain copy of the file, which is in TMPDIR
  costs       the memory of a connection; the files, memory and CPU time of an idle member
  deploys     crashes and deploys under load, beside groupcache behind memberlist
  hitratio    hit ratios on each *.gz in the folder $TRACES, or else on synthetic traces

Runs the benchmarks that are named, or all, and prints their tables. docs/benchmarks/NAME.md describes each one.
The results are in bin/benchmarks, in Go's benchmark format. Missing servers are installed with apt-get, as root or
with sudo. If a benchmark fails, its earlier results stay, the others still run, and the exit code is 1.
Run nothing else on the machine.

  --quick       short runs, to see that all works
  --runs N      rounds, each with new processes (default 3 or 1)
  --length T    how long each system is measured for a figure, in each round (default 300ms to 3s)
  --only NAMES  runs only these Go benchmarks, as in 'Shop|SharedRows'
  --baseline B  adds other builds of p2pcache to shop, local, remote, misses, writes, servers, handoff and the
                embedded mode of production. B is a list of commits and of copies of bin/bench.test, as in e3c5c39d,old.test
  --profile     leaves CPU profiles of the last round in bin/benchmarks. For one instance in shop, production and
                blog, there is also NAME.allocs.pprof; subtract the set-up with "-base NAME.allocs-base.pprof"
  --docs        leaves the results in docs/benchmarks, and then does what --pages does. It ignores GOFLAGS
  --pages       measures nothing, and regenerates the figures of the docs and the README from docs/benchmarks/*.txt

Other flags go to the benchmarks. "bin/bench.test -help" lists them.

  scripts/bench.sh shop --only Shop --writes 1 --against rueidis --rate 0 --length 5s
  scripts/bench.sh production --modes embedded --members 3 --delayed none --against rueidis --baseline e3c5c39d
  scripts/bench.sh production --workloads 52,29 --modes embedded --keys 1000000 --encrypt true
  scripts/bench.sh blog --only Blog --rate 0 --requests 10000 --statements=true --runs 1
  scripts/bench.sh handoff --events join,crash,pause --entries 100000 --runs 1
  scripts/bench.sh postgres --only Polls --tables 100,1000 --members 3,12
  scripts/bench.sh remote --only RemoteGet --sizes 100B --callers 1,16,256 --ttl 0
  scripts/bench.sh hitratio --trace oltp.gz --sizes 0.5%,10%
EOF
}

cd "$(dirname "${BASH_SOURCE[0]}")/.."
source scripts/check/install.sh
out=bin/benchmarks runs='' length='' short='' profile='' docs='' only=''
chosen=() baselines=() flags=() failed=()

read_arguments() {
  while (($# > 0)); do
    case "$1" in
      -h | --help) usage && exit 0 ;;
      --quick) runs=1 length=100ms short=-test.short ;;
      --runs) runs=$2 && shift ;;
      --runs=*) runs=${1#*=} ;;
      --length) length=$2 && shift ;;
      --length=*) length=${1#*=} ;;
      --only) only=$2 && shift ;;
      --only=*) only=${1#*=} ;;
      --baseline) IFS=, read -ra baselines <<<"$2" && shift ;;
      --baseline=*) IFS=, read -ra baselines <<<"${1#*=}" ;;
      --profile) profile=1 ;;
      --docs) docs=1 out=docs/benchmarks ;;
      --pages) exec go -C scripts run ./bench/table -docs ../docs ;;
      --*=*) flags+=("$1") ;;
      --*) flags+=("$1" "$2") && shift ;;
      *)
        if [[ " ${all[*]} " != *" $1 "* ]]; then
          echo "bench.sh: no benchmark is called $1 (see --help)" >&2 && exit 2
        fi
        chosen+=("$1")
        ;;
    esac
    shift
  done
  if ((${#chosen[@]} == 0)); then chosen=("${all[@]}"); fi
  if ((${#baselines[@]} > 0)) && [ -n "$docs" ]; then
    echo "bench.sh: the docs show only this build, so --docs cannot be used with --baseline" >&2 && exit 2
  fi
  if [ -n "$only" ] && [ -n "$docs" ]; then
    echo "bench.sh: --docs needs all results of a benchmark, so it cannot be used with --only" >&2 && exit 2
  fi
}

# is_chosen NAME... succeeds if one of these benchmarks will run.
is_chosen() {
  local name
  for name in "${chosen[@]}"; do
    if [[ " $* " == *" $name "* ]]; then return 0; fi
  done
  return 1
}

install_servers() {
  need redis-server memcached
  if is_chosen shop production blog handoff; then need ip=iproute2; fi
  if is_chosen downloads servers; then need nginx; fi
  if is_chosen shop getorload blog postgres encryption && ! command -v initdb >/dev/null; then
    need '/usr/lib/postgresql/*/bin/initdb=postgresql' # Debian keeps it out of PATH
  fi
}

# build builds only what the chosen benchmarks run. The command's dependencies take minutes to compile.
build() {
  go -C scripts build -o ../bin/ ./bench/table
  go -C scripts test -c -o ../bin/bench.test ./bench
  if is_chosen production servers downloads snapshot memcached costs deploys; then
    go build -o bin/ ./cmd/p2pcache
  fi
  if is_chosen postgres; then go -C scripts build -o ../bin/ ./bench/pgmembers; fi
  if is_chosen deploys; then go -C scripts build -o ../bin/ ./chaos ./bench/groupcached; fi
  if is_chosen hitratio; then go -C scripts test -c -o ../bin/hitratio.test ./bench/hitratio; fi
}

# build_baseline COMMIT builds this tree's benchmarks against the library of that commit, as bin/COMMIT.test.
# The commit's own benchmarks would do other work. Its command becomes bin/COMMIT.p2pcache.
build_baseline() {
  local -r root=$PWD source=$PWD/bin/baseline/$1
  local tags=''
  rm -rf "$source"
  mkdir -p "$source"
  git archive "$1" | tar -x -f - -C "$source"
  if is_chosen servers; then go -C "$source" build -o "$root/bin/$1.p2pcache" ./cmd/p2pcache; fi
  rm -f "$source"/{node/*,internal/pages}/go.mod # the benchmarks take these packages from the library
  cp scripts/go.work scripts/go.work.sum "$source"
  go work edit -dropuse . -use "$root/scripts" -replace "github.com/p2pcache/p2pcache=$source" "$source/go.work"
  if ! [ -f "$source/node/memo/getorload.go" ]; then tags=nogetorload; fi
  GOWORK=$source/go.work go -C scripts test -c -vet=off -tags "$tags" -o "$root/bin/$1.test" ./bench
}

# add_baselines builds the commits among the baselines, and passes all baselines to the benchmarks.
add_baselines() {
  local program commit programs=''
  for program in ${baselines[@]+"${baselines[@]}"}; do
    if ! [[ -f $program && -x $program ]]; then
      if ! commit=$(git rev-parse --quiet --verify --short "$program^{commit}"); then
        echo "bench.sh: --baseline $program is neither a program nor a commit of this clone" >&2 && exit 2
      fi
      build_baseline "$commit"
      program=bin/$commit.test
    fi
    programs+=,$(realpath "$program")
  done
  if [ -n "$programs" ]; then flags+=(-baseline "${programs#,}"); fi
}

# versions prints lines of configuration in Go's benchmark format.
versions() {
  echo "go: $(go env GOVERSION)"
  echo "redis: $(redis-server --version | cut -d ' ' -f 1-3)"
  echo "memcached: $(memcached -V)"
}

# measure BENCHMARK ROUNDS LENGTH [FLAG...] prints the results of a Go benchmark. A LENGTH of 1x is for
# one that does a fixed amount of work, so --length does not apply.
measure() {
  local benchmark=$1 rounds=${runs:-$2} benchtime=$3 round program
  shift 3
  if [ -n "$only" ] && ! [[ $benchmark =~ ^($only)$ ]]; then return; fi
  if [ "$benchtime" != 1x ]; then benchtime=${length:-$benchtime}; fi
  if [ -n "$profile" ]; then set -- "$@" -test.cpuprofile "bin/benchmarks/$benchmark.pprof"; fi
  for ((round = 1; round <= rounds; round++)); do
    echo "bench.sh: $benchmark, round $round of $rounds" >&2
    program=(bin/bench.test -bin "$PWD/bin" -round "$round")
    if [ "$benchmark" = HitRatio ]; then program=(bin/hitratio.test); fi
    "${program[@]}" -test.run '^$' -test.bench "^Benchmark$benchmark\$" -test.timeout 0 -test.benchtime "$benchtime" \
      ${short:+"$short"} "$@" ${flags[@]+"${flags[@]}"} || return
  done
}

# run NAME prints the results of a benchmark. Where many programs run at once, each has a small heap.
run() {
  local traces=() trace
  case "$1" in
    shop)
      measure Shop 3 1s -heap 16 &&
        measure DelayedShop 3 500ms -heap 16 -rate 0 -warm-up 300ms &&
        measure Bestsellers 3 500ms -heap 16 -rate 0 -warm-up 300ms &&
        measure SharedRows 3 500ms -heap 16 -rate 0 &&
        measure MemoHit 3 300ms
      ;;
    getorload)
      measure GetOrLoad 3 3s -heap 16 -rate 0 -turn-time 3s &&
        measure GetOrLoadHit 3 1s
      ;;
    production) measure Production 3 1s -heap 16 ;;
    blog)
      measure Blog 3 1x -heap 16 -rate 200 &&
        measure DelayedBlog 1 1x -heap 16 -rate 0
      ;;
    handoff) measure Handoff 3 1x ;;
    postgres) # pgmemo catches up between turns, so short ones would hide its lag and part of its work
      measure PgmemoShop 3 2s -heap 16 -writes 1 -rate 0 -turn-time 500ms &&
        measure Invalidation 1 1x -heap 16 &&
        measure WatchedWrite 1 1x &&
        measure PartitionedWrite 1 1x &&
        measure Polls 1 1x -members 3,30
      ;;
    remote)
      measure RemoteGet 3 300ms -turns &&
        measure RemoteGetMany 3 300ms -turns &&
        measure RemoteSet 3 300ms -turns -against rueidis -callers 1,4,64 &&
        measure ObjectStore 3 300ms -turns &&
        measure RemoteGetBesideLarge 1 500ms -turns
      ;;
    local)
      measure Get 3 300ms -turns &&
        measure Store 1 500ms -turns &&
        measure Memory 1 1x -turns
      ;;
    misses)
      measure LocalMiss 3 300ms -heap 16 &&
        measure MemoMiss 3 300ms -heap 16 -callers 1,16 &&
        measure MemoMemory 1 1x -heap 16 &&
        measure ManyRows 1 400ms -heap 16
      ;;
    writes)
      measure Remove 3 300ms -heap 16 -members 3 &&
        measure ReplicatedSet 3 300ms -heap 16 -members 3
      ;;
    servers) measure Server 3 300ms -heap 16 -callers 1,16 ;;
    encryption)
      measure EncryptedGet 3 300ms -turns &&
        measure EncryptedShop 3 1s -heap 16 -writes 1 -rate 0
      ;;
    memcached)
      measure Memcached 3 300ms -turns &&
        measure Pipeline 3 1s
      ;;
    downloads) # a turn lasts for a whole download, and three turns reach each member
      measure Download 1 300ms -callers 1,4 &&
        measure ColdRange 1 1x
      ;;
    snapshot) measure Snapshot 1 1x ;;
    costs)
      measure Connections 1 1x &&
        measure Members 1 1x
      ;;
    deploys) measure Deploys 1 1x ;;
    hitratio)
      for trace in ${TRACES:+"$TRACES"/*.gz}; do traces+=(-trace "$trace"); done
      measure HitRatio 1 1x ${traces[@]+"${traces[@]}"}
      ;;
  esac
}

read_arguments "$@"
mkdir -p bin/benchmarks
# Compiler flags could slow down one system and not the others.
if [ -n "$docs" ]; then unset GOFLAGS; fi
# The results in docs do not count as changes, because an earlier run may have written them.
commit=$(git rev-parse --short HEAD 2>/dev/null || echo unknown)
if [ -n "$(git status --porcelain -- . ':!docs' ':!README.md' 2>/dev/null)" ]; then commit+=' with changes'; fi
install_servers
build
add_baselines
for name in "${chosen[@]}"; do
  began=$SECONDS
  partial=bin/$name.partial.txt
  { echo "commit: $commit" && versions; } >"$partial"
  if run "$name" >>"$partial"; then
    mv "$partial" "$out/$name.txt"
    bin/table "$out/$name.txt"
  else
    tail -n 20 "$partial" >&2
    failed+=("$name")
  fi
  echo "bench.sh: $name took $((SECONDS - began)) s; $SECONDS s in total" >&2
done
if [ -n "$docs" ]; then bin/table -docs docs || failed+=(pages); fi
if ((${#failed[@]} > 0)); then echo "bench.sh: failed: ${failed[*]}" >&2 && exit 1; fi
