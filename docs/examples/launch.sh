# shellcheck shell=bash
# shellcheck disable=SC2154 # name is set by the script that sources this file
# Runs an example as three members with a PostgreSQL server of their own. Its run.sh sets name,
# which is also that of its directory, its role and its database. It defines usage, sources this
# file, and calls read_arguments, prepare, start_member for each member, and await_members.

# A script that is started in the background may find SIGINT ignored, which no trap undoes.
if [[ -z ${EXAMPLE_SIGNALS:-} ]] && env --default-signal=INT true 2>/dev/null; then
  EXAMPLE_SIGNALS=default exec env --default-signal=INT "$BASH" "$0" "$@"
fi
unset EXAMPLE_SIGNALS

readonly count=3

bin=''      # the directory of PostgreSQL's programs
examples='' # the directory of this file
dir=''      # the temporary directory
server=''   # the process ID of PostgreSQL
members=()  # the process IDs of the members
seed=''     # the gossip address of the first member

say() { printf '%s: %s\n' "$name" "$*"; }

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
  export PGHOST=$dir/db PGPORT=5432 PGUSER=$name PGDATABASE=$name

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

# create_database makes one whose owner is no superuser, as on a managed server.
create_database() {
  sql --username=postgres --dbname=postgres \
    --command="CREATE ROLE $name LOGIN" --command="CREATE DATABASE $name OWNER $name"
  "$dir/$name" -migrate
}

# psql_command prints how the user can connect.
psql_command() { printf '%q -h %q -p %q -U %q -d %q' "$bin/psql" "$PGHOST" "$PGPORT" "$name" "$name"; }

# address FIRST_PORT MEMBER
address() { echo "127.0.0.1:$(($1 == 0 ? 0 : $1 + $2))"; }

# address_of MEMBER FLAG prints the address at which a member has said that it listens.
address_of() { sed -E "s/.* $2=([^ ]+).*/\1/" "$dir/ready$1"; }

# start_member MEMBER FLAG... returns once it has printed its addresses, and so serves.
start_member() {
  local -r ready=$dir/ready$1
  : >"$ready"
  spawn env P2PCACHE_GOSSIP=127.0.0.1:0 P2PCACHE_JOIN="$seed" "$dir/$name" "${@:2}" >>"$ready"
  members+=("$!")
  until read -r _ <"$ready"; do
    is_running "${members[$1]}" || die "a member did not start; if its port is in use, see --help"
    sleep 0.1
  done
  seed=${seed:-$(address_of "$1" gossip)}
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

# prepare builds the example, and creates its database.
prepare() {
  cd "$(dirname "${BASH_SOURCE[0]}")/../.." || exit
  source scripts/check/install.sh
  examples=$PWD/docs/examples
  command -v go >/dev/null || die "install Go: see https://go.dev/dl/"
  find_postgres

  dir=$(mktemp -d "${TMPDIR:-/tmp}/$name.XXXXXX")
  trap clean_up EXIT
  trap 'exit 0' INT TERM HUP
  cd "$dir" || exit # the server's user may not be able to enter the checkout

  say "building"
  go -C "$examples/$name" build -o "$dir/$name" .
  say "starting PostgreSQL in $dir"
  start_postgres
  create_database
  say "starting $count members"
}

await_members() {
  echo
  say "ready; Ctrl-C stops everything and deletes the database"
  wait "${members[@]}" || true
  die "all members have ended"
}
