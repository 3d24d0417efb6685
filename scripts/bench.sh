#!/usr/bin/env bash
# Measures p2pcache beside what a user would pick instead. See usage below.
set -euo pipefail

readonly all=(production embedded shop postgres pgcost helpdesk blog mixed local store ring remote encryption encryptedshop set getmany objects downloads memcached pipeline writes near prefix handoff snapshot costs hitratio deploys)

usage() {
  cat <<'EOF'
usage: scripts/bench.sh [--quick] [--runs N] [--length T] [--only NAMES] [--profile] [--docs] [BENCHMARK...] [FLAG...]

  production five workloads of production caches, with 3 and 12 members, beside memcached, rueidis and groupcache;
             embedded, also beside rueidis-shards (a Redis server for each member) and limit (our protocol and nothing else)
  embedded   the part of production with 3 embedded members and no delay, beside rueidis, memcached and groupcache
  shop       three replicas with node/memo over PostgreSQL, beside go-redis/cache and rueidis: Shop, DelayedShop,
             SharedRows (all replicas read the same rows and lists) and MemoHit
  postgres   node/pgmemo: the shop without Remove, the latency of invalidations, and the database's CPU time for triggers and polls
  pgcost     node/pgmemo beside the last release: the database's CPU time for polls of 500 and 5,000 tables by 3 and 30 members,
             and for writes to a partitioned table
  helpdesk   node/pgmemo beside the last release and no cache: hit ratios, needless reloads and the database's CPU time
             for the joins of a multi-tenant help desk, at 200 requests per second
  blog       node/pgmemo/sqlcache beside no cache: 3 or 12 instances of a blog with GORM, with 5 to 100 % writes. SELECTs served,
             the database's CPU time, throughput and the latency of writes, on loopback (Blog) and with a delay (DelayedBlog)
  mixed      gets with 0 to 50 % sets in a cluster of 6 members, beside as many memcached servers
  local      gets of what the process holds itself
  store      throughput, memory and garbage collection of the bare caches
  ring       owners of keys, and a member that joins
  remote     gets of what another process on this machine holds
  encryption the same without encryption, with that of a secret, and with certificates
  encryptedshop
             the shop with and without a secret, beside rueidis with and without TLS
  set        sets of keys that another process holds, beside rueidis
  getmany    100 keys at once from another process
  objects    50 to 500 values of 1 to 500 KiB at once, as from a cache before an object store
  downloads  a cached object of 1 GiB through any of 3 members, and cold ranges, beside nginx with slice
  prefix     gets of other keys while RemovePrefix runs in a group of 5 million
  handoff    a member with a million entries leaves under traffic, beside the last release
  snapshot   saving and restoring up to 1 GiB, beside a plain copy of the file, which is in TMPDIR
  memcached  the same client at memcached, and at p2pcache by memcached's protocol
  pipeline   2,000 sets with noreply, and 2,000 gets, on one connection to one of 3 members, beside memcached
  writes     sets of keys that nobody has read, in clusters of 3 to 24 members, beside as many memcached servers
  near       four programs that embed a node, beside four with the client-side cache of rueidis
  costs      memory of each connection; files, memory and CPU time of each member
  hitratio   hit ratios on traces of keys
  deploys    crashes and deploys under load, beside groupcache behind memberlist

Runs the benchmarks that are named, or all, and prints a table of medians for each. Results are in Go's benchmark format in
bin/benchmarks, for benchstat. Servers that are missing are installed with apt-get, as root or with sudo.
If a benchmark fails, its earlier results stay, the others still run, and the exit code is 1.

  --quick      short runs, to see that all works
  --runs N     rounds, each with new processes (default 5; 3 for production, embedded, shop, postgres, helpdesk, blog, downloads,
               handoff, snapshot, set, encryption and encryptedshop; 1 for mixed, writes and near).
               Each round of production, embedded and mixed has another placement of keys.
               The rounds of pgcost (default 3) share their processes
  --length T   how long each system is measured for a figure, in each round (default 1s; 10s for pgcost, 5s for writes, 3s for near, mixed and postgres)
  --ttl T      of p2pcache's values in local, remote, getmany, objects and set (default 1h; 0 for none)
  --only NAMES runs only these Go benchmarks, as in 'Shop|SharedRows' or PgmemoShop; not with --docs
  --baseline B adds other builds of p2pcache to embedded members and to local, store, remote, set, getmany and objects. B is a list
               of releases and of copies of bin/bench.test, as in release-5,old.test; not with --docs
  --profile    leaves CPU profiles of the last round in bin/benchmarks, for "go tool pprof". For one instance of each shop and blog,
               there is also NAME.allocs.pprof; subtract the set-up with "-base NAME.allocs-base.pprof"
  --docs       leaves the results in docs/benchmarks, each NAME.txt with its tables in NAME.md, and fills the ratios of
               docs/benchmarks.md. Measure these on one commit: production shop remote getmany objects set local store.
               The results of embedded replace those rows of production, until production is measured again

  scripts/bench.sh --quick
  scripts/bench.sh production --workloads 29,12 --members 4 --modes embedded --delayed none --against rueidis
  scripts/bench.sh production --workloads none --delayed 52 --rtt 1ms --rate 5000 --concurrency 96 --keys 100000
  scripts/bench.sh production --workloads 52,29 --modes embedded --keys 1000000     up to 1 GiB of values for each workload
  scripts/bench.sh production --modes embedded --secret true --against rueidis-shards,limit
  scripts/bench.sh embedded --encrypt true         with a secret and encryption; --secret true has no encryption
  scripts/bench.sh remote --sizes 100B --callers 1,64,256 --against groupcache-tuned,rueidis
  scripts/bench.sh hitratio --trace oltp.gz --trace p3.gz --sizes 0.5%,10%
  scripts/bench.sh getmany --baseline old.test     beside a copy of bin/bench.test from before a change
  scripts/bench.sh embedded --workloads 14,29 --baseline release-5,release-4
  scripts/bench.sh getmany --heap 0                clients hold no other data, instead of 64 MiB
  scripts/bench.sh local getmany --ttl 0           the values of p2pcache do not expire
  scripts/bench.sh writes --members 3,6 --replicated 3 --callers 64 --early 1s --later 5s --length 2s
  scripts/bench.sh handoff --events join,crash,pause --entries 100000 --runs 1
  scripts/bench.sh near --writes 0,50 --keys 100000 --callers 4
  scripts/bench.sh shop --writes 1 --against rueidis --rate 5000
  scripts/bench.sh shop --only Shop --writes 1 --against p2pcache-shared,rueidis,rueidis-no-lists --rate 0 --runs 1 --length 5s
  scripts/bench.sh postgres --only PgmemoShop --writes 1
  scripts/bench.sh pgcost --tables 100,1000 --members 3,12
  scripts/bench.sh helpdesk --rate 100 --requests 10000 --runs 1
  scripts/bench.sh blog --only Blog --rate 0 --requests 10000 --poll 100ms --statements=true --runs 1
  TRACES=DIR scripts/bench.sh --docs               with hit ratios on each *.gz in DIR

production also reports segments/op, the TCP segments of the whole machine for each operation; local-%, the share of gets
that an embedded node answers in its own process; and stale-reads/million gets. Brackets have the range over the rounds.

The systems take turns of 100 ms, or 500 ms in postgres. So on a shared host, the ratios change much less than the times.
Run nothing else on the machine itself.
EOF
}

cd "$(dirname "${BASH_SOURCE[0]}")/.."
source scripts/check/install.sh
out=bin/benchmarks runs='' length='' short='' profile='' docs='' release='' only=''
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
  if ((${#chosen[@]} == 0)); then
    for name in "${all[@]}"; do
      if [ "$name" != embedded ]; then chosen+=("$name"); fi # production includes it
    done
  fi
  if ((${#baselines[@]} > 0)) && [ -n "$docs" ]; then
    echo "bench.sh: the docs show only this build, so --docs cannot be used with --baseline" >&2 && exit 2
  fi
  if [ -n "$only" ] && [ -n "$docs" ]; then
    echo "bench.sh: --docs needs all results of a benchmark, so it cannot be used with --only" >&2 && exit 2
  fi
}

# need_initdb installs PostgreSQL unless it is there. Debian keeps initdb out of PATH.
need_initdb() { command -v initdb >/dev/null || need '/usr/lib/postgresql/*/bin/initdb=postgresql'; }

# is_chosen NAME... succeeds if one of these benchmarks will run.
is_chosen() {
  local name
  for name in "${chosen[@]}"; do
    if [[ " $* " == *" $name "* ]]; then return 0; fi
  done
  return 1
}

# build builds only what the chosen benchmarks run. The command's dependencies take minutes to compile.
build() {
  go -C scripts build -o ../bin/ ./bench/table
  go -C scripts test -c -o ../bin/bench.test ./bench
  if is_chosen production mixed downloads snapshot memcached pipeline writes costs deploys; then
    go build -o bin/ ./cmd/p2pcache
  fi
  if is_chosen deploys; then go -C scripts build -o ../bin/ ./chaos ./bench/groupcached; fi
  if is_chosen hitratio; then go -C scripts test -c -o ../bin/hitratio.test ./bench/hitratio; fi
}

last_release() { scripts/released.sh --commits | grep -c .; }

# build_release NUMBER builds this tree's benchmarks against that release, as bin/release-NUMBER.test.
# The release's own benchmarks would do other work.
build_release() {
  local -r root=$PWD workspace=$PWD/bin/release-$1.work
  local source
  source=$(scripts/released.sh "$1")
  cp scripts/go.work "$workspace"
  go work edit -dropuse . -use "$root/scripts" -replace "github.com/p2pcache/p2pcache=$(realpath "$source")" "$workspace"
  GOWORK=$workspace go -C scripts test -c -vet=off -tags release -o "$root/bin/release-$1.test" ./bench
}

# add_baselines builds the releases among the baselines, and passes all baselines to the benchmarks.
add_baselines() {
  local program programs=''
  for program in ${baselines[@]+"${baselines[@]}"}; do
    if [[ $program =~ ^release-([0-9]+)$ ]]; then
      build_release "${BASH_REMATCH[1]}"
      program=bin/$program.test
    fi
    if ! [ -x "$program" ]; then
      echo "bench.sh: --baseline $program is neither a program nor a release, as in release-5" >&2 && exit 2
    fi
    programs+=,$(realpath "$program")
  done
  if [ -n "$programs" ]; then flags+=(-baseline "${programs#,}"); fi
}

# build_pgmembers builds that program with this tree and with the last release, and names the release.
build_pgmembers() {
  local -r root=$PWD
  local source
  release=release-$(last_release) &&
    source=$(scripts/released.sh) &&
    go -C scripts build -o ../bin/ ./bench/pgmembers &&
    GOWORK=$root/$source/go.work go -C "$source" build -o "$root/bin/pgmembers-release" "$root"/scripts/bench/pgmembers/*.go
}

# versions prints lines of configuration in Go's benchmark format.
versions() {
  echo "go: $(go env GOVERSION)"
  echo "redis: $(redis-server --version | cut -d ' ' -f 1-3)"
  echo "memcached: $(memcached -V)"
}

# measure NAME PROGRAM BENCHMARKS [FLAG...] runs some Go benchmarks in rounds, so that what disturbs the
# machine for a while disturbs each system.
measure() {
  local name=$1 program=$2 benchmarks=${only:-$3} partial=bin/$1.partial.txt round runs=${runs:-5} length=${length:-1s}
  local placement=()
  shift 3
  if [ -n "$profile" ]; then set -- "$@" -test.cpuprofile "$out/$name.pprof"; fi
  { echo "commit: $commit" && versions; } >"$partial"
  for ((round = 1; round <= runs; round++)); do
    echo "bench.sh: $name, round $round of $runs" >&2
    if [[ " production embedded mixed " == *" $name "* ]]; then placement=(-round "$round"); fi
    "bin/$program" -test.run '^$' -test.bench "^Benchmark($benchmarks)\$" -test.timeout 0 -test.benchtime "$length" ${short:+"$short"} \
      ${placement[@]+"${placement[@]}"} "$@" ${flags[@]+"${flags[@]}"} >>"$partial" || { tail -n 20 "$partial" >&2 && return 1; }
  done
  mv "$partial" "$out/$name.txt"
}

run() {
  local traces=() trace
  case "$1" in
    production) # up to 48 programs run at once, so each has a small heap
      runs=${runs:-3} measure production bench.test Production -members 3,12 -heap 16 -bin "$PWD/bin"
      ;;
    embedded)
      runs=${runs:-3} measure embedded bench.test Production -modes embedded -members 3 -delayed none -heap 16 \
        -against rueidis,memcached,groupcache
      ;;
    shop) need_initdb && runs=${runs:-3} measure shop bench.test 'Shop|DelayedShop|SharedRows|MemoHit' -heap 16 ;;
    postgres) # pgmemo catches up between turns, so short ones would hide its lag and part of its work
      if [ "$only" != PgmemoShop ]; then build_pgmembers || return; fi # the shop does not need the last release
      need_initdb && runs=${runs:-3} length=${length:-3s} measure postgres bench.test \
        'PgmemoShop|Invalidation|IdlePolling|WatchedWrite' -heap 16 -writes 0,1 -rate 0 -turn-time 500ms -bin "$PWD/bin" -release "$release"
      ;;
    pgcost) # the set-up takes too long to repeat it for each round
      local -r rounds=(-rounds "${runs:-3}" -window "${length:-10s}")
      need_initdb && build_pgmembers && runs=1 length=1x measure pgcost bench.test \
        'Polls|PartitionedWrite' "${rounds[@]}" -members 3,30 -bin "$PWD/bin" -release "$release"
      ;;
    helpdesk) # the number of requests is fixed, so that the counts repeat; release 5 overloads 2 cores at higher rates
      need_initdb && build_pgmembers && runs=${runs:-3} length=1x measure helpdesk bench.test \
        HelpDesk -rate 200 -bin "$PWD/bin" -release "$release"
      ;;
    blog) need_initdb && runs=${runs:-3} length=1x measure blog bench.test 'Blog|DelayedBlog' -heap 16 -rate 200 ;;
    mixed) runs=${runs:-1} length=${length:-3s} measure mixed bench.test Mixed -members 6 -writes 0,1,10,50 -bin "$PWD/bin" ;;
    set) runs=${runs:-3} measure set bench.test RemoteSet -turns -against rueidis ;;
    local) measure local bench.test Get -turns ;;
    store) measure store bench.test 'Store|Memory' -turns ;;
    ring) measure ring bench.test Ring ;;
    remote) measure remote bench.test 'RemoteGet|RemoteGetBesideLarge' -turns ;;
    encryption) runs=${runs:-3} measure encryption bench.test EncryptedGet -turns ;;
    encryptedshop) need_initdb && runs=${runs:-3} measure encryptedshop bench.test EncryptedShop -heap 16 -rate 0 ;;
    getmany) measure getmany bench.test RemoteGetMany -turns ;;
    objects) measure objects bench.test ObjectStore -turns ;;
    downloads) # a turn lasts for a whole download, and three turns reach each member
      need nginx &&
        runs=${runs:-3} length=${length:-300ms} measure downloads bench.test 'Download|ColdRange' -callers 1,4 -bin "$PWD/bin"
      ;;
    prefix) runs=1 length=1x measure prefix bench.test RemovePrefix ;;
    handoff)
      local -r last=$(last_release)
      need ip=iproute2 && build_release "$last" &&
        runs=${runs:-3} length=1x measure handoff bench.test Handoff -baseline "$PWD/bin/release-$last.test"
      ;;
    snapshot) runs=${runs:-3} length=1x measure snapshot bench.test Snapshot -bin "$PWD/bin" ;;
    memcached) measure memcached bench.test Memcached -turns -bin "$PWD/bin" ;;
    pipeline) measure pipeline bench.test Pipeline -bin "$PWD/bin" ;;
    writes) runs=${runs:-1} length=${length:-5s} measure writes bench.test Writes -callers 16 -bin "$PWD/bin" ;;
    near) runs=${runs:-1} length=${length:-3s} measure near bench.test Near -callers 1,8 ;;
    costs) runs=1 length=1x measure costs bench.test 'Connections|Members' -bin "$PWD/bin" ;;
    hitratio) # each replay has the same outcome
      for trace in ${TRACES:+"$TRACES"/*.gz}; do traces+=(-trace "$trace"); done
      runs=1 length=1x measure hitratio hitratio.test HitRatio ${traces[@]+"${traces[@]}"}
      ;;
    deploys) runs=1 length=1x measure deploys bench.test Deploys -bin "$PWD/bin" ;;
  esac
}

# drop_replaced NAME deletes the results in the docs that a new run of NAME replaces. So each row is
# in one file, and each file is from one commit.
drop_replaced() {
  case "$1" in
    production) rm -f "$out"/embedded.{txt,md} ;;
    embedded) sed -i '\|^BenchmarkProduction/mode=embedded/members=3/rtt=0ms/|d' "$out/production.txt" ;;
  esac
}

read_arguments "$@"
mkdir -p "$out"
# The results in docs do not count as changes, because an earlier run may have written them.
commit=$(git rev-parse --short HEAD 2>/dev/null || echo unknown)
if [ -n "$(git status --porcelain -- . ':!docs' ':!README.md' 2>/dev/null)" ]; then commit+=' with changes'; fi
need redis-server memcached
build
add_baselines
for name in "${chosen[@]}"; do
  if ! run "$name"; then failed+=("$name") && continue; fi
  bin/table "$out/$name.txt"
  if [ -n "$docs" ]; then
    drop_replaced "$name"
    bin/table -docs docs || failed+=("tables of $name")
  fi
done
if ((${#failed[@]} > 0)); then echo "bench.sh: failed: ${failed[*]}" >&2 && exit 1; fi
