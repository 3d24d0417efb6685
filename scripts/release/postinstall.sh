#!/bin/sh
# Makes a secret if there is none. A new service is not started: a member needs to know whom to
# join. After an upgrade, a running one is restarted.
set -e
etc=$DPKG_ROOT/etc/p2pcache
if [ "$1" = configure ] && [ ! -e "$etc/secret" ]; then
  (umask 077 && head -c 32 /dev/urandom | base64 >"$etc/secret")
fi
if [ -d "$DPKG_ROOT/run/systemd/system" ]; then
  systemctl daemon-reload
  if [ "$1" = configure ] && [ -n "$2" ]; then
    systemctl try-restart p2pcache.service || true # a member that cannot start must not fail the upgrade
  fi
fi
