# Settings for `p2pcache serve`; `p2pcache serve --help` explains them. `p2pcache config check /etc/p2pcache/p2pcache.yaml` validates
# this file without starting a member. The secret, which all members share, is in /etc/p2pcache/secret.
cluster: p2pcache # the default; change it only for a new cluster, because members with different labels cannot join
listen: 127.0.0.1:9999
gossip: 127.0.0.1:7946
# For a cluster, run three members on different hosts, set listen to :9999 and gossip to :7946, and list all three on each.
# A first start needs more than half of these seeds.
# join: [cache-1.internal:7946, cache-2.internal:7946, cache-3.internal:7946]
# snapshot-dir: /var/lib/p2pcache/snapshots # preserves the cache across restarts; needs StateDirectory in p2pcache.service
# memcached: /run/p2pcache/cache.sock # for local memcached clients; or a list: [127.0.0.1:11211, /run/p2pcache/cache.sock]
# memcached-socket-mode: '0770' # grants access to the Group in p2pcache.service

group:
  - pages=256MiB,ttl=5m # with an origin, stale-if-error=1h serves stale values during its outages
origin: none # or http://127.0.0.1:8080/{group}/{key}
