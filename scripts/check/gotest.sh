# shellcheck shell=bash
# shellcheck disable=SC2154 # the variables of the files that are sourced first
# Runs tests. Source it after install.sh and queue.sh.

# hang_limit prints a time that the tests of no package take, however slow the machine is.
hang_limit() { if [ "${TEST_TIER:-}" = long ]; then echo 4h; else echo 40m; fi; }

# slowest_first prints the packages of the workspace. At the end of a run, few tests are left, and
# long ones would leave processors idle. Packages that mostly wait for real time alternate with those
# that compute, for the same reason.
slowest_first() {
  local all name
  all=$(go list work)
  {
    for name in cmd/p2pcache integration pgmemo memo membership sqlcache simulation \
      cmd/p2pcache/internal/origin differential transport groupcache lru pages; do
      grep "/$name\$" <<<"$all" || true
    done
    echo "$all"
  } | awk '!seen[$0]++'
}

# gotest ARGUMENT... is "go test" that prints each package's result as it arrives, and the output of
# failed tests at the end. The linter has vetted the code. Many tests wait for processes, so more
# packages run at a time than there are processors. Go's cache of results knows nothing of those
# processes, so it is not used.
gotest() {
  local events
  need_tool gotestsum
  events=$(mktemp "$logs/$step.json.XXXX")
  "$tools/gotestsum" --format pkgname --format-icons text --format-hide-empty-pkg \
    --hide-summary skipped --jsonfile "$events" -- -vet=off -count=1 -p 4 -timeout "$(hang_limit)" "$@"
}

# test_workspace FLAG... runs the tests of the tier that TEST_TIER names: see internal/testenv.
test_workspace() {
  local packages
  packages=$(slowest_first)
  # shellcheck disable=SC2086 # one argument for each package
  gotest -parallel 4 "$@" $packages
}

# concurrent_tests prints the package and the name of each test whose function starts a goroutine,
# or calls testenv.Check.
concurrent_tests() {
  local -r format='{{if or .TestGoFiles .XTestGoFiles}}{{.ImportPath}} {{.Dir}}{{end}}'
  local package dir
  slowest_first | xargs go list -f "$format" | while read -r package dir; do
    awk -v package="$package" '
      /^func / { name = "" }
      /^func Test.*testing\.T\)/ { name = substr($2, 1, index($2, "(") - 1) }
      name && /^\t+go |\.Go\(|testenv\.Check\(/ { print package, name; name = "" }
    ' "$dir"/*_test.go
  done
}

# test_concurrent FLAG... runs the tests that concurrent_tests prints. Other packages are not linked.
test_concurrent() {
  local tests names packages
  tests=$(concurrent_tests)
  names=$(cut -d ' ' -f 2 <<<"$tests" | paste -s -d '|' -)
  packages=$(cut -d ' ' -f 1 <<<"$tests" | uniq)
  # shellcheck disable=SC2086 # one argument for each package
  gotest -run "^($names)\$" "$@" $packages
}

# running_packages prints the packages whose tests this step has started, and that have no result.
running_packages() {
  cat "$logs/$step".json.* 2>/dev/null | awk -F'"' '
    $8 == "start" { running[$12] }
    $8 ~ /^(pass|fail|skip)$/ && $14 != "Test" { delete running[$12] }
    END {
      for (package in running) {
        sub(/.*p2pcache\/p2pcache\//, "", package)
        names = names " " package
      }
      print names ? "testing" names : "downloading and compiling"
    }'
}

# passed_tests prints the step, the package and the name of each test and subtest that has passed.
passed_tests() {
  awk -F'"' '$8 == "pass" && $14 == "Test" {
    step = FILENAME
    gsub(/.*\/|\.json.*/, "", step)
    print step, $12, $16
  }' "$logs"/*.json.* | sort
}

# missing_for_tests prints what the tests of this step were skipped for, with their number and
# package. It reads the messages of internal/testenv.
missing_for_tests() {
  cat "$logs/$step".json.* |
    sed -n 's|.*"Package":"github.com/p2pcache/p2pcache/\([^"]*\)".*this test needs \(.*\)\\n".*|in \1: \2|p' |
    sort | uniq -c
}
