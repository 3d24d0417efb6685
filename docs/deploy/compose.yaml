# Three members that find each other by the name of their service.
#
#   openssl rand -base64 32 > secret.txt
#   openssl rand -base64 32 > client-token.txt
#   docker compose --file docs/deploy/compose.yaml --project-directory . up --build --scale cache=3
#
# Other services read http://cache:9999/_gocache/pages/index.html with the header "Authorization: Bearer TOKEN".
#
# Each member takes the only private address of its container as its own, and is named by it. It gets both files with the owner and mode
# that they have here, and reads them as user 65532: chown them to that one before you chmod them to 600, as the log advises.
#
# Snapshots keep the cache over a restart. Each member then needs a volume of its own, which replicas do not have. A name that
# stays keeps its keys in place. So set replicas to 1, leave out --scale, and add a service like this for each further member, without depends_on between them:
#
#   services:
#     cache2:
#       extends: cache
#       environment:
#         P2PCACHE_NAME: cache2
#         P2PCACHE_SNAPSHOT_DIR: /var/lib/p2pcache/snapshots
#       volumes: [cache2:/var/lib/p2pcache] # writable although the root is read-only; needs room for as much as the groups hold
#       networks: {default: {aliases: [cache]}}
#   volumes:
#     cache2:
#
# Give "cache" its own name, directory and volume in the same way. A snapshot is saved within --drain-timeout, so keep
# stop_grace_period above that. It is used only if the member starts again within --snapshot-max-age (10 minutes by default).
name: p2pcache

services:
  cache:
    build: .
    image: p2pcache
    command: [serve]
    environment:
      P2PCACHE_CLUSTER: p2pcache # --cluster, with its default; change it only for a new cluster: members with different labels do not join
      P2PCACHE_LISTEN: 0.0.0.0:9999
      P2PCACHE_GOSSIP: 0.0.0.0:7946
      P2PCACHE_JOIN: cache:7946 # resolves to all members, and is asked again for as long as one is missing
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
    stop_grace_period: 45s # longer than --drain-timeout, so that what a member holds reaches the others
    restart: unless-stopped
    read_only: true
    cap_drop: [ALL]
    security_opt: [no-new-privileges:true]

  origin: # stands for the service whose answers are kept
    image: nginx:stable
    command: [nginx, -g, daemon off;]
    restart: unless-stopped

secrets:
  secret:
    file: secret.txt
  client-token:
    file: client-token.txt
