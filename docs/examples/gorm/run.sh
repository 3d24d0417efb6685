#!/usr/bin/env bash
# Runs the example with a PostgreSQL server of its own until it is told to stop. See usage below.
set -euo pipefail

usage() {
  cat <<'EOF_USAGE'
usage: docs/examples/gorm/run.sh

Builds the example, starts a PostgreSQL server in a temporary directory and three members on
127.0.0.1, and prints what to try. Ctrl-C or SIGTERM stops them all, and removes the directory.

It needs Go, and the programs of PostgreSQL 15 or newer, which it installs as root on Debian.

  GORM_PORT   the first of three ports (8080); with 0, the system picks free ones
EOF_USAGE
}

readonly name=gorm
readonly web_port=${GORM_PORT:-8080}

# shellcheck source=docs/examples/launch.sh
source "$(dirname "${BASH_SOURCE[0]}")/../launch.sh"

announce() {
  local i
  echo
  echo "Read an author from any member. After a few times, that takes no query:"
  for i in "${!members[@]}"; do
    echo "  curl http://$(address_of "$i" web)/authors/1"
  done
  cat <<EOF_TRY
Write through a member, which answers once all members show the change:
  curl -d title=Sketches http://$(address_of 0 web)/authors/1/books
Change a row with another program, and read again:
  $(psql_command) -c "UPDATE authors SET name = 'Grace' WHERE id = 1"
See the hits of each member's queries:
EOF_TRY
  for i in "${!members[@]}"; do
    echo "  curl http://$(address_of "$i" web)/sqlcache"
  done
  echo "Open the dashboard at http://$(address_of 0 web)/, with any name and the password $(cat "$dir/token")"
}

write_random() { (umask 077 && od -An -N32 -tx1 /dev/urandom | tr -d ' \n' >"$1"); }

main() {
  read_arguments "$@"
  check_port GORM_PORT "$web_port"
  export P2PCACHE_SQL_WATCH=all
  prepare
  export P2PCACHE_SECRET_FILE=$dir/secret P2PCACHE_CLIENT_TOKEN_FILE=$dir/token
  write_random "$P2PCACHE_SECRET_FILE"
  write_random "$P2PCACHE_CLIENT_TOKEN_FILE"
  local i
  for ((i = 0; i < count; i++)); do
    seed= # the members find each other through the database
    start_member "$i" -web "$(address "$web_port" "$i")"
  done
  announce
  await_members
}

main "$@"
