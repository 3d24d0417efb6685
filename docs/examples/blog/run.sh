#!/usr/bin/env bash
# Runs the blog with a PostgreSQL server of its own until it is told to stop. See usage below.
set -euo pipefail

# A script that is started in the background may find SIGINT ignored, which no trap undoes.
if [[ -z ${BLOG_SIGNALS:-} ]] && env --default-signal=INT true 2>/dev/null; then
  BLOG_SIGNALS=default exec env --default-signal=INT "$BASH" "${BASH_SOURCE[0]}" "$@"
fi
unset BLOG_SIGNALS

usage() {
  cat <<'EOF_USAGE'
usage: docs/examples/blog/run.sh

Builds the blog, starts a PostgreSQL server in a temporary directory and three members on
127.0.0.1, and prints what to try. Ctrl-C or SIGTERM stops them all, and removes the directory.

It needs Go, and the programs of PostgreSQL 15 or newer, which it installs as root on Debian.

  BLOG_PORT         the first of three ports for readers (8080)
  BLOG_ADMIN_PORT   the first of three ports for writes and the status (9080)

With 0, the system picks free ports.
EOF_USAGE
}

readonly count=3
readonly web_port=${BLOG_PORT:-8080} admin_port=${BLOG_ADMIN_PORT:-9080}

bin=''     # the directory of PostgreSQL's programs
dir=''     # the temporary directory
server=''  # the process ID of PostgreSQL
members=() # the process IDs of the members
webs=()    # their addresses for readers
admins=()  # their addresses for admins
seed=''    # the gossip address of the first member

say() { printf 'blog: %s\n' "$*"; }

die() {
  say "$*" >&2
  exit 1
}

read_arguments() {
  case ${1:-} in
    '') ;;
    -h | --help) usage && exit 0 ;;
    *) say "unknown argument '$1': see --help" >&2 && exit 2 ;;
  esac
  check_port BLOG_PORT "$web_port"
  check_port BLOG_ADMIN_PORT "$admin_port"
}

# check_port NAME VALUE
check_port() {
  local -r highest=$((65536 - count))
  if ! [[ $2 =~ ^(0|[1-9][0-9]{0,4})$ ]] || (($2 > highest)); then
    say "$1 is '$2': want a port from 0 to $highest" >&2
    exit 2
  fi
}

# find_postgres prefers PATH. Debian has the programs in a directory for each version.
find_postgres() {
  local -r debian='/usr/lib/postgresql/*/bin/initdb'
  local initdb
  if ! initdb=$(command -v initdb); then
    need "$debian=postgresql" || die "install PostgreSQL 15 or newer, and put its initdb in PATH"
    initdb=$(compgen -G "$debian" | sort -V | tail -n 1)
  fi
  bin=$(dirname "$(readlink -f "$initdb")")
}

# spawn COMMAND... starts a job in a process group of its own. So Ctrl-C reaches only this script,
# which stops the members before their database.
spawn() {
  set -m
  "$@" </dev/null &
  set +m
}

is_running() { kill -0 "$1" 2>/dev/null; }

sql() { "$bin/psql" --no-psqlrc --quiet --set=ON_ERROR_STOP=1 "$@"; }

# start_postgres starts a server that trusts every role. That is safe because it opens no port, and
# its socket is in a directory that other users cannot enter.
start_postgres() {
  unset "${!PG@}" # the user's settings are about another server
  export PGHOST=$dir/db PGPORT=5432 PGUSER=blog PGDATABASE=blog

  local as_owner=(env) # runs a command as the owner of the server's files
  mkdir -m 700 "$PGHOST"
  if ((EUID == 0)); then # PostgreSQL refuses to run as root
    chmod 711 "$dir"
    chown nobody "$PGHOST"
    as_owner=(setpriv --reuid=nobody --regid="$(id -g nobody)" --clear-groups)
  fi
  "${as_owner[@]}" "$bin/initdb" --pgdata="$PGHOST" --username=postgres --auth=trust \
    --encoding=UTF8 --no-locale --no-sync >/dev/null
  spawn "${as_owner[@]}" "$bin/postgres" -D "$PGHOST" -k "$PGHOST" --listen_addresses= \
    --fsync=off 2>"$dir/postgres.log"
  server=$!
  until "$bin/pg_isready" --quiet --username=postgres --dbname=postgres; do
    is_running "$server" || die "PostgreSQL did not start: $(cat "$dir/postgres.log")"
    sleep 0.1
  done
}

# create_database ROWS_FILE makes one whose owner is no superuser, as on a managed server.
create_database() {
  sql --username=postgres --dbname=postgres \
    --command='CREATE ROLE blog LOGIN' --command='CREATE DATABASE blog OWNER blog'
  "$dir/blog" -migrate
  sql <"$1"
}

# address FIRST_PORT MEMBER
address() { echo "127.0.0.1:$(($1 == 0 ? 0 : $1 + $2))"; }

# start_member MEMBER returns once it has printed its addresses, and so serves.
start_member() {
  local -r ready=$dir/ready$1
  local web admin gossip
  : >"$ready"
  spawn "$dir/blog" -web "$(address "$web_port" "$1")" -admin "$(address "$admin_port" "$1")" \
    -gossip 127.0.0.1:0 -join "$seed" >>"$ready"
  members+=("$!")
  until read -r _ web admin gossip <"$ready"; do
    is_running "${members[$1]}" ||
      die "a member did not start; if its port is in use, set BLOG_PORT or BLOG_ADMIN_PORT"
    sleep 0.1
  done
  webs+=("${web#web=}")
  admins+=("${admin#admin=}")
  seed=${seed:-${gossip#gossip=}}
}

announce() {
  local i psql
  printf -v psql '%q -h %q -p %q -U blog -d blog' "$bin/psql" "$PGHOST" "$PGPORT"
  echo
  echo "Read a page from any member:"
  for i in "${!members[@]}"; do
    echo "  curl http://${webs[i]}/posts/1"
  done
  cat <<EOF_TRY
Change a row behind their backs, and read again:
  $psql -c "UPDATE authors SET name = 'Grace' WHERE id = 1"
Write through a member, which answers once all members show the change:
  curl -X PUT -d '{"title":"White tea","body":"Be patient."}' http://${admins[0]}/posts/1
See the lag of each member, and what its queries depend on:
EOF_TRY
  for i in "${!members[@]}"; do
    echo "  curl http://${admins[i]}/pgmemo"
  done
  echo
  say "ready; Ctrl-C stops everything and deletes the database"
}

# clean_up must get to its end, even after another signal, or if the terminal is gone.
# shellcheck disable=SC2317,SC2329 # a trap calls it
clean_up() {
  set +e
  trap '' INT TERM HUP PIPE
  local pid stopping=()
  for pid in $(jobs -pr); do # not the members that have ended, whose IDs may be in use again
    if [[ $pid != "$server" ]]; then
      kill -TERM "$pid"
      stopping+=("$pid")
    fi
  done
  if ((${#stopping[@]} > 0)); then wait "${stopping[@]}"; fi
  for pid in $(jobs -pr); do
    kill -INT "$pid" # after SIGTERM, the server would wait for the user's psql
  done
  wait
  rm -rf "$dir"
  say "stopped"
}

main() {
  read_arguments "$@"
  cd "$(dirname "${BASH_SOURCE[0]}")/../../.."
  source scripts/check/install.sh
  local -r blog=$PWD/docs/examples/blog
  command -v go >/dev/null || die "install Go: see https://go.dev/dl/"
  find_postgres

  dir=$(mktemp -d "${TMPDIR:-/tmp}/blog.XXXXXX")
  trap clean_up EXIT
  trap 'exit 0' INT TERM HUP
  cd "$dir" # the server's user may not be able to enter the checkout

  say "building"
  go -C "$blog" build -o "$dir/blog" .
  say "starting PostgreSQL in $dir"
  start_postgres
  create_database "$blog/sample.sql"
  say "starting $count members"
  local i
  for ((i = 0; i < count; i++)); do start_member "$i"; done
  announce
  wait "${members[@]}" || true
  die "all members have ended"
}

main "$@"
