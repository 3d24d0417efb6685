#!/usr/bin/env bash
# Breaks a cluster of real processes, and checks what it promises. See scripts/chaos.sh --help.
set -euo pipefail

cd "$(dirname "${BASH_SOURCE[0]}")/.."
source scripts/check/install.sh

# Only the scenarios that break the network need these, so the others run without them.
need ip=iproute2 nft=nftables || true

go build -o bin/ ./cmd/p2pcache
(cd scripts && go build -o ../bin/ ./chaos)
exec bin/chaos "$@"
