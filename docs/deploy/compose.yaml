# Three members that discover each other through the service's DNS name. Caching needs a majority of them, so three survive the loss
# of one.
#
#   openssl rand -base64 32 > secret.txt
#   openssl rand -base64 32 > client-token.txt
#   docker compose --file docs/deploy/compose.yaml --project-directory . up --build --scale cache=3
#
# Other services read http://cache:9999/_gocache/pages/index.html with the header "Authorization: Bearer TOKEN".
#
# Both files are mounted with their owner and mode on the host, and are read as user 65532. So chown them to that user before you follow
# the log's advice to chmod them to 600.
#
# Snapshots preserve the cache across restarts. Each member then needs its own volume, which Compose replicas cannot have, and a stable
# name, so that it keeps its keys. Set replicas to 1, omit --scale, and add a service like this for each additional member, with no
# depends_on between them:
#
#   services:
#     cache2:
#       extends: cache
#       environment:
#         P2PCACHE_NAME: cache2
#         P2PCACHE_SNAPSHOT_DIR: /var/lib/p2pcache/snapshots
#       volumes: [cache2:/var/lib/p2pcache] # writable despite read_only; for its size, see Snapshots in docs/deploy.md
#       networks: {default: {aliases: [cache]}}
#   volumes:
#     cache2:
#
# Give "cache" its own name, directory and volume in the same way. A snapshot is saved within --drain-timeout, so keep
# stop_grace_period above that.
name: p2pcache

services:
  cache:
    build: .
    image: p2pcache
    command: [serve]
    environment:
      P2PCACHE_CLUSTER: p2pcache # the default; change it only for a new cluster, because members with different labels cannot join
      P2PCACHE_LISTEN: 0.0.0.0:9999
      P2PCACHE_GOSSIP: 0.0.0.0:7946
      P2PCACHE_JOIN: cache:7946 # resolves to all running members; each is a seed, and a first start needs more than half
      P2PCACHE_GROUP: pages=256MiB,ttl=5m
      P2PCACHE_ORIGIN: http://origin/{key}
      P2PCACHE_SECRET_FILE: /run/secrets/secret
      P2PCACHE_CLIENT_TOKEN_FILE: /run/secrets/client-token
      P2PCACHE_LOG_FORMAT: json
      GOMEMLIMIT: 400MiB
    secrets: [secret, client-token]
    deploy:
      replicas: 3
      resources:
        limits:
          memory: 512M
    stop_grace_period: 45s # longer than --drain-timeout, so that the handoff can finish
    restart: unless-stopped
    read_only: true
    cap_drop: [ALL]
    security_opt: [no-new-privileges:true]

  origin: # a placeholder for the service whose responses are cached
    image: nginx:stable
    command: [nginx, -g, daemon off;]
    restart: unless-stopped

secrets:
  secret:
    file: secret.txt
  client-token:
    file: client-token.txt
