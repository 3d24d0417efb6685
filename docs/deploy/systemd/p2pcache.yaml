# What `p2pcache serve` is told; `p2pcache serve --help` explains each. `p2pcache config check /etc/p2pcache/p2pcache.yaml` reads it
# through without starting anything. The secret, one for all members, is in /etc/p2pcache/secret.
cluster: p2pcache # --cluster, with its default; change it only for a new cluster: members with different labels do not join
listen: 127.0.0.1:9999
gossip: 127.0.0.1:7946
# join: [cache-1.internal:7946, cache-2.internal:7946]
# snapshot-dir: /var/lib/p2pcache/snapshots # keeps the cache over a restart; needs StateDirectory in p2pcache.service
# memcached: /run/p2pcache/cache.sock # for memcached's clients on this machine
# memcached-socket-mode: '0770' # lets in the Group of p2pcache.service

group:
  - pages=256MiB,ttl=5m # with an origin, stale-if-error=1h bridges its outages
origin: none # or http://127.0.0.1:8080/{group}/{key}
