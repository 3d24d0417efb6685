# shellcheck shell=bash
# shellcheck disable=SC2154 # the variables of the files that are sourced first
# Checks the source without running it. Source this file after install.sh.

# format checks all Go files but those in bin, which has the sources of baselines.
format() {
  local dir dirs=() unformatted
  for dir in */; do
    if [ "$dir" != bin/ ]; then dirs+=("$dir"); fi
  done
  unformatted=$("$(go env GOROOT)/bin/gofmt" -l "${dirs[@]}")
  [ -z "$unformatted" ] || { echo "gofmt would change: $unformatted" >&2; return 1; }
}

# lint runs vet, staticcheck and other linters on the modules of the workspace.
lint() {
  local dir modules packages=()
  modules=$(go list -m -f '{{.Dir}}')
  while IFS= read -r dir; do packages+=("$dir/..."); done <<<"$modules"
  golangci "${packages[@]}"
}

# golangci PACKAGE... runs the linters. They keep all dependencies in memory, and would spend much
# of their time collecting garbage.
golangci() {
  need_tool golangci-lint
  GOGC=300 GOMEMLIMIT=4GiB "$tools/golangci-lint" run --allow-parallel-runners "$@"
}

# vulnerabilities PACKAGES fails for what is found, and says so if the database cannot be asked.
vulnerabilities() {
  local out status=0
  out=$("$tools/govulncheck" "$1" 2>&1) || status=$?
  if [ "$status" = 0 ]; then tail -n 1 <<<"$out" && return; fi
  if [ "$status" != 3 ] && grep -qE 'dial|lookup|timeout|Timeout|connection|EOF|no such host|fetching vulnerabilities' <<<"$out"; then
    echo "not checked: the vulnerability database cannot be reached"
    return
  fi
  echo "$out" >&2
  return 1
}
