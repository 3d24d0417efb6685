# A minimal image: one static binary, run as an unprivileged user.
#
#   docker build --tag p2pcache .
#   docker run --rm --publish 127.0.0.1:9999:9999 p2pcache serve --listen 0.0.0.0:9999 --gossip off --insecure

FROM golang:1.27 AS build
WORKDIR /src
COPY go.work go.work.sum go.mod go.sum ./
COPY cmd/p2pcache/go.mod cmd/p2pcache/go.sum cmd/p2pcache/
RUN go mod download
COPY . .
# The build context includes .git, so the binary reports its tag or commit as its version.
RUN CGO_ENABLED=0 go build -trimpath -ldflags "-s -w" -o /p2pcache ./cmd/p2pcache
RUN mkdir -p /state/p2pcache

FROM scratch
COPY --from=build /etc/ssl/certs/ca-certificates.crt /etc/ssl/certs/
COPY --from=build /p2pcache /p2pcache
# A new snapshot volume at /var/lib/p2pcache inherits its owner from this directory.
COPY --from=build --chown=65532:65532 /state/ /var/lib/
COPY LICENSE /
USER 65532:65532
EXPOSE 9999/tcp 7946/tcp 7946/udp
STOPSIGNAL SIGTERM
ENTRYPOINT ["/p2pcache"]
CMD ["serve"]
