#!/usr/bin/env bash
# Injects faults into a cluster of real processes, and checks its guarantees. See scripts/chaos.sh --help.
set -euo pipefail

cd "$(dirname "${BASH_SOURCE[0]}")/.."
source scripts/check/install.sh

# Only the scenarios that break the network need these, so the others run without them.
if [[ " $* " != *" --help "* && " $* " != *" -h "* ]]; then
  need ip=iproute2 nft=nftables || echo "continuing without them; scenarios with network faults will fail" >&2
fi

go build -o bin/ ./cmd/p2pcache
(cd scripts && go build -o ../bin/ ./chaos)
exec bin/chaos "$@"
