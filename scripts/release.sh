#!/usr/bin/env bash
# Builds or tags a release. See usage below.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

export GOTOOLCHAIN=auto CGO_ENABLED=0 GOFLAGS=-mod=readonly
readonly nfpm=github.com/goreleaser/nfpm/v2/cmd/nfpm@v2.43.4
readonly platforms=${PLATFORMS:-linux/amd64 linux/arm64 darwin/amd64 darwin/arm64}
readonly dist=${DIST:-dist}

usage() {
  cat <<'EOF_USAGE'
usage: scripts/release.sh [--tag VERSION]

Builds the tag or commit that is checked out: static binaries as archives, Debian packages, a CycloneDX bill of materials
for each binary, and checksums of them all. Two builds of one commit are the same, byte for byte. It needs GNU tar.

  --tag VERSION   commit that the command requires this version of the library, and make both tags; build and push nothing
  DIST            the folder for the files (default: dist)
  PLATFORMS       what to build for, such as "linux/amd64 darwin/arm64" (default: Linux and macOS, on amd64 and arm64)

Go finds the command by a tag of its own, such as cmd/p2pcache/v0.2.0. So do not make a release with "git tag". Instead:

  1. Run scripts/release.sh --tag v0.2.0.
  2. Run the "git push" command that it prints.
  3. Run scripts/release.sh for the archives and packages.
  4. Add the release's date and "go get" line to CHANGELOG.md.
  5. Add the names that its docs show to docs/released, and record their types: go test ./docs/released -record "$PWD"
  6. If the release stores data in a new way, add files that it has written to testdata: see docs/internals/compatibility.md.
EOF_USAGE
}

fail() {
  echo "release.sh: $*" >&2
  exit 2
}

# tag VERSION commits that the command requires that version of the library, and gives the commit the tags of both.
tag() {
  local -r number='(0|[1-9][0-9]*)'
  local names name
  # From v2 on, Go needs other module paths.
  [[ $1 =~ ^v[01]\.$number\.$number(-[a-z]+(\.?$number)?)?$ ]] || fail "$1 is not a version below v2, such as v0.2.0 or v1.0.0-rc.1"
  git diff --quiet HEAD || fail "commit your changes first"
  mapfile -t names < <(scripts/modules.sh --tags "$1")
  for name in "${names[@]}"; do
    if git show-ref --quiet --verify "refs/tags/$name"; then fail "the tag $name exists: choose another version, or delete it if it was never pushed"; fi
  done
  if ! { scripts/modules.sh --update "$1" && git commit --quiet --all --allow-empty --message "all: release $1"; }; then
    git checkout --quiet HEAD -- .
    fail "nothing was committed or tagged"
  fi
  printf 'create refs/tags/%s HEAD\n' "${names[@]}" | git update-ref --stdin # all or none
  echo "To publish $1: git push --atomic origin HEAD ${names[*]}"
}

# warn_of_missing_tags VERSION names the tags that a version lacks, for example because "git tag" made it.
warn_of_missing_tags() {
  local name
  for name in $(scripts/modules.sh --tags "$1"); do
    git show-ref --quiet --verify "refs/tags/$name" || echo "release.sh: Go also needs the tag $name: see scripts/release.sh --tag" >&2
  done
}

case $#:${1:-} in
  0:) ;;
  1:-h | 1:--help) usage && exit 0 ;;
  2:--tag)
    tag "$2"
    exit
    ;;
  *) fail "usage: scripts/release.sh [--tag VERSION]" ;;
esac

# version is that of the tag. Commits after it sort between this tag and the next one:
# 1.2.0+14.gabc1234.
version=$(git describe --tags --match 'v*' 2>/dev/null || echo "v0.0.0-$(git rev-list --count HEAD)-g$(git rev-parse --short HEAD)")
version=$(sed -E 's/^v//; s/-([0-9]+)-(g[0-9a-f]+)$/+\1.\2/' <<<"$version")
if ! git diff --quiet HEAD; then
  case $version in *+*) version+=.dirty ;; *) version+=+dirty ;; esac
fi
revision=$(git describe --tags --exact-match --match 'v*' 2>/dev/null || git rev-parse HEAD)
if [[ $revision == v* ]]; then warn_of_missing_tags "$revision"; fi
SOURCE_DATE_EPOCH=$(git log -1 --format=%ct)
export SOURCE_DATE_EPOCH

# readme prints the README with links that work without the repository.
readme() {
  local site=https://github.com/p2pcache/p2pcache
  sed -E "s#\]\(([A-Za-z][^):]*)\)#]($site/blob/$revision/\1)#g; s#(src|srcset)=\"docs/#\1=\"$site/raw/$revision/docs/#g" README.md
}

# archive GOOS GOARCH packs a binary, its licence and its manual.
archive() {
  local name=p2pcache_${version}_$1_$2
  tar --create --gzip --file "$dist/$name.tar.gz" --owner=0 --group=0 --numeric-owner --sort=name --mtime="@$SOURCE_DATE_EPOCH" \
    --transform "s|^|$name/|" LICENSE CHANGELOG.md -C "$dist/$1_$2" README.md p2pcache
}

# package GOARCH makes a Debian package.
package() {
  ARCH=$1 VERSION=$version BINARY=$dist/linux_$1/p2pcache README=$dist/linux_$1/README.md \
    go run "$nfpm" package --config scripts/release/nfpm.yaml --packager deb --target "$dist" >/dev/null
}

rm -rf "$dist"
mkdir -p "$dist"
for platform in $platforms; do
  os=${platform%/*} arch=${platform#*/}
  echo "p2pcache $version $os/$arch"
  GOOS=$os GOARCH=$arch go build -trimpath -buildvcs=true -ldflags '-s -w' -o "$dist/${os}_$arch/p2pcache" ./cmd/p2pcache
  readme >"$dist/${os}_$arch/README.md"
  archive "$os" "$arch"
  (cd scripts/release && go run ./sbom) <"$dist/${os}_$arch/p2pcache" >"$dist/p2pcache_${version}_${os}_$arch.cdx.json"
  if [ "$os" = linux ]; then package "$arch"; fi
  rm -r "$dist/${os}_$arch"
done
(cd "$dist" && sha256sum -- * >SHA256SUMS && cat SHA256SUMS)
