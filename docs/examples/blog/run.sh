#!/usr/bin/env bash
# Runs the blog with a PostgreSQL server of its own until it is told to stop. See usage below.
set -euo pipefail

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

readonly name=blog
readonly web_port=${BLOG_PORT:-8080} admin_port=${BLOG_ADMIN_PORT:-9080}

# shellcheck source=docs/examples/launch.sh
source "$(dirname "${BASH_SOURCE[0]}")/../launch.sh"

announce() {
  local i
  echo
  echo "Read a page from any member:"
  for i in "${!members[@]}"; do
    echo "  curl http://$(address_of "$i" web)/posts/1"
  done
  cat <<EOF_TRY
Change a row behind their backs, and read again:
  $(psql_command) -c "UPDATE authors SET name = 'Grace' WHERE id = 1"
Write through a member, which answers once all members show the change:
  curl -X PUT -d '{"title":"White tea","body":"Be patient."}' http://$(address_of 0 admin)/posts/1
See the lag of each member, and what its queries depend on:
EOF_TRY
  for i in "${!members[@]}"; do
    echo "  curl http://$(address_of "$i" admin)/pgmemo"
  done
}

main() {
  read_arguments "$@"
  check_port BLOG_PORT "$web_port"
  check_port BLOG_ADMIN_PORT "$admin_port"
  prepare
  sql <"$examples/blog/sample.sql"
  local i
  for ((i = 0; i < count; i++)); do
    start_member "$i" -web "$(address "$web_port" "$i")" -admin "$(address "$admin_port" "$i")"
  done
  announce
  await_members
}

main "$@"
