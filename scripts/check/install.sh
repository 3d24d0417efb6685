# shellcheck shell=bash
# Installs what a check needs, and sets up the Go command. Source it in the root of the repository.

# go.mod asks for a patched toolchain, which arrives as a module. "local" would silently stay with
# an older one.
export GOTOOLCHAIN=auto

export PATH=$PATH:/usr/sbin # Debian has servers there, which users other than root may run too

readonly tools=$PWD/bin/tools

# tool_package NAME prints the package and the version of a Go tool. The bash of macOS has no
# associative arrays.
tool_package() {
  case $1 in
    golangci-lint) echo github.com/golangci/golangci-lint/v2/cmd/golangci-lint@v2.15.0 ;;
    gotestsum) echo gotest.tools/gotestsum@v1.13.0 ;;
    govulncheck) echo golang.org/x/vuln/cmd/govulncheck@v1.8.0 ;;
    memcached_exporter) echo github.com/prometheus/memcached_exporter/cmd/memcached_exporter@v0.18.0 ;;
  esac
}

# Large dependencies whose speed no test depends on. They compile twice as fast without inlining.
readonly not_inlined=(ariga.io charm.land entgo.io go.opentelemetry.io google.golang.org/grpc gorm.io
  github.com/{aws,charmbracelet,compose-spec,hashicorp/hcl,miekg,moby,redis,uptrace,zclconf}
  k8s.io modernc.org)

# compile_faster saves CPU time of the compiler, which is half of a check with empty caches. It
# leaves out the debug information, and has the compiler collect garbage less often. An exported
# GOGC would also reach the tests. With -trimpath, clones share compiled packages.
compile_faster() {
  local given path faster="-trimpath -ldflags=-w '-toolexec=env GOGC=400' -gcflags=all=-dwarf=false"
  given=$(GOTOOLCHAIN=local go env GOFLAGS)
  if [[ $given == *-toolexec* ]]; then return; fi
  for path in "${not_inlined[@]}"; do faster+=" '-gcflags=$path/...=-dwarf=false -l'"; done
  export GOFLAGS="$faster $given"
}

# retry COMMAND... repeats a command that fails, because the network may be the cause.
retry() {
  local pause
  for pause in 2 5 15 30; do
    "$@" && return
    echo "failed; retrying in $pause s: $*" >&2
    sleep "$pause"
  done
  "$@"
}

# download DIR gets the toolchain, and the modules that a workspace and its tests import.
# "go mod download" would also get many that nothing imports.
download() { retry go -C "$1" list -deps -test work >/dev/null; }

# need_tool NAME builds a Go tool into bin/tools. "go install" would ask the network even if the
# tool is up to date. Inlining takes a third of the compiler's time, and is left out except where
# the tools spend theirs: in the standard library, golang.org/x/tools and staticcheck.
need_tool() {
  local -r package=$(tool_package "$1")
  if [[ $(go version -m "$tools/$1" 2>/dev/null) != *$'\t'"${package##*@}"$'\t'* ]]; then
    echo "installing $package into $tools" >&2
    GOBIN=$tools retry go install '-gcflags=github.com/...=-dwarf=false -l' "$package" \
      2> >(grep -v '^go: downloading' >&2)
  fi
}

not_installed='' # the packages that need could not install

# need PROGRAM=PACKAGE... installs the Debian packages whose programs are missing. A program is a
# command, or a pattern for an absolute path. PACKAGE alone stands for PACKAGE=PACKAGE.
need() {
  local pair program missing=()
  for pair; do
    program=${pair%=*}
    if ! command -v "$program" >/dev/null && ! [[ $program == /* && -n $(compgen -G "$program") ]]; then
      if [[ " ${missing[*]-} " != *" ${pair#*=} "* ]]; then missing+=("${pair#*=}"); fi
    fi
  done
  if ((${#missing[@]} == 0)); then return; fi
  # This comes before sudo asks for a password, and on standard error, which callers do not hide.
  echo "missing Debian packages: ${missing[*]}; this script installs them with apt-get, as root or with sudo" >&2
  if ! can_install; then
    not_installed+=" ${missing[*]}"
    echo "cannot install ${missing[*]}: that needs apt-get, and root or sudo" >&2
    return 1
  fi
  echo "installing ${missing[*]}" >&2
  retry apt_get update &&
    retry apt_get install -y --no-install-recommends "${missing[@]}" >/dev/null
}

# can_install succeeds if apt_get can run. sudo asks for a password only if there is a terminal.
can_install() {
  if ! command -v apt-get >/dev/null; then return 1; fi
  if [ "$(id -u)" = 0 ]; then return; fi
  if ! command -v sudo >/dev/null; then return 1; fi
  sudo -n true 2>/dev/null || { [ -t 0 ] && sudo -p 'sudo password of %u, to install packages: ' true; }
}

readonly memcached_programs=(memcached /usr/share/memcached/scripts/memcached-tool=memcached perl)
readonly postgres_programs=('/usr/lib/postgresql/*/bin/initdb=postgresql' psql=postgresql-client pgbouncer)

need_memcached() { need "${memcached_programs[@]}"; }

need_postgres() { need "${postgres_programs[@]}"; }

# need_clients installs the programs that the tests of the tier check connect to a member.
need_clients() {
  local -r python=/usr/lib/python3/dist-packages
  need prometheus haproxy memccapable=libmemcached-tools node=nodejs npm \
    "$python/pymemcache=python3-pymemcache" "$python/pylibmc=python3-pylibmc" \
    "$python/django=python3-django" \
    php=php-cli /usr/share/doc/php-memcached=php-memcached \
    /usr/share/php/Symfony/Component/Cache=php-symfony-cache \
    /usr/share/doc/libsasl2-modules=libsasl2-modules \
    java=default-jdk-headless /usr/share/java/spymemcached.jar=libspymemcached-java \
    ruby /usr/share/doc/ruby-dalli=ruby-dalli
  if [ "$(uname)" = Linux ]; then need ip=iproute2; fi
  need_tool memcached_exporter # Debian 12 has no package of it
  retry npm --prefix scripts/memcached ci --silent --no-progress
  download scripts
}

# need_c_compiler installs what the race detector links with. Go uses cgo as soon as it finds gcc,
# and then needs the headers too.
need_c_compiler() {
  if [ "$(uname)" = Linux ]; then need gcc /usr/include/stdlib.h=libc6-dev; fi
}

# apt_get asks no question, and waits while another step uses the package database. RUNLEVEL asks
# packages not to start their services, which would disturb benchmarks.
apt_get() {
  local as_root=()
  if [ "$(id -u)" != 0 ]; then as_root=(sudo); fi
  "${as_root[@]}" env DEBIAN_FRONTEND=noninteractive RUNLEVEL=1 flock /var/lib/apt \
    apt-get -qq -o DPkg::Lock::Timeout=600 -o Acquire::Retries=3 "$@"
}

# need_forge PROGRAM PACKAGE installs a package of conda-forge into bin/PACKAGE, unless its program
# is there.
need_forge() {
  if [ -x "bin/$2/bin/$1" ]; then return; fi
  if ! command -v micromamba >/dev/null; then
    echo "cannot install $2: micromamba is not in PATH" >&2
    return 1
  fi
  forge_install "$PWD/bin/$2" "$2"
}

# forge_install DIR PACKAGE installs a package of conda-forge. Its programs work only in that place.
forge_install() {
  echo "installing $2 from conda-forge into $1" >&2
  retry micromamba create --quiet --yes --prefix "$1" --override-channels \
    --channel conda-forge "$2" >/dev/null
}
