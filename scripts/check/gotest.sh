# shellcheck shell=bash
# shellcheck disable=SC2154 # the variables of the files that are sourced first
# Runs tests. Source it after install.sh and queue.sh.
#
# Each list below belongs to the step of its name. scripts/test.sh runs all tests that are in no
# list, so a new or renamed test cannot be left out.

# These repeat thousands of times, or with many members, what others do under the race detector.
readonly large=(
  TestAListIsLoadedAFewTimesPerTTLHoweverItsRowsAreJittered
  TestAPartitionHealsWithoutASeedWhenManyHaveDied
  TestARollingRestartThatChangesASettingKeepsThePromises
  TestClusterSizes
  TestGetReturnsNothingOldOnceTheOriginHasCaughtUp
  TestJournalWhatAMemberDropsGrowsWithWhatItHasMissed
  TestManySignersLockOutNobody
  TestMembersFindALostOneThatCameBackAndKnowsNobody
  TestMoreThanIsRememberedToBeRefusedIsHandedOver
  TestScale
  TestTenThousandConnections
  TestTheMemoryOfSessionsIsBounded
  TestTheOldestSignaturesAreRefusedWhereTooManySign
  TestThirtyJoinBackToBack
  TestThreeMembersBecomeSixtyAndThreeAgain
  TestUnusedTagsDoNotEvictThoseInUse
)

# These need the programs of the releases.
readonly upgrades=(
  TestAMemberThatRequiresEncryptionSendsAnEarlierReleaseNothing
  TestASecretFileThatTheFirstReleaseReadsOtherwiseIsReplacedBeforeAnUpgrade
  TestMembersOfEachReleaseShareValuesAndRemovals
  TestMembersOfRelease5AndOfThisTreeShareADatabase
  TestOnlyATouchedValueHasAnotherCASNumberAfterARollback
  TestValuesSurviveAnUpgradeFromEachReleaseAndBack
)

# These need other languages, or large programs.
readonly clients=(
  TestARealPrometheusFillsTheDashboardAndLoadsTheAlerts
  TestHAProxySendsClientsToANodeThatIsReady
  TestMemcachedExporterScrapesANode
  TestMemcachedSessionsOfPHPLoseNoIncrement
  TestMemcachedsClientsLogInWithTheToken
  TestMemcachedsClientsWork
  TestMemcachedsTextClientsLogInFromAnotherNetworkNamespace
  TestMemcapablePasses
  TestPromtoolFindsTheMetricsAndTheRulesClean
)

# scripts/conformance.sh runs these.
readonly origins=(TestClientsGetOnlyWhatTheOriginHad)

# scripts/simulate.sh runs these with exact replay, so a commit always has the same result.
readonly simulation=(TestHistories)

# No test of a package waits this long, however slow the machine is.
readonly hang_limit=40m

# exactly NAME... prints a pattern for the flags -run and -skip.
exactly() {
  local IFS='|'
  echo "^($*)\$"
}

listed_tests=$(exactly "${large[@]}" "${upgrades[@]}" "${clients[@]}" "${origins[@]}" "${simulation[@]}")
# shellcheck disable=SC2034 # for the scripts that source this file
readonly listed_tests

# slowest_first prints the packages of the workspace. At the end of a run, few tests are left, and
# long ones would leave processors idle.
slowest_first() {
  local all
  all=$(go list work)
  grep -E '/(node|simulation|membership|cmd/p2pcache)$' <<<"$all" || true
  grep -vE '/(node|simulation|membership|cmd/p2pcache)$' <<<"$all"
}

# gotest ARGUMENT... is "go test" that prints each package's result as it arrives, and the output of
# failed tests at the end. The linter has vetted the code. Many tests wait for processes, so more
# packages run at a time than there are processors.
gotest() {
  local events
  need_tool gotestsum
  events=$(mktemp "$logs/$step.json.XXXX")
  "$tools/gotestsum" --format pkgname --format-icons text --format-hide-empty-pkg \
    --hide-summary skipped --jsonfile "$events" -- -vet=off -p 4 -timeout "$hang_limit" "$@"
}

# test_packages NAME... prints the packages that have these tests. It fails if one does not exist.
test_packages() {
  local name defined files=''
  defined=$(git grep --untracked -oE '^func (Test|Fuzz)[[:alnum:]_]*' -- \
    '*_test.go' ':!scripts' ':!docs')
  for name; do
    if ! files+=$(grep ":func $name\$" <<<"$defined")$'\n'; then
      echo "scripts/check lists $name, which does not exist" >&2
      return 1
    fi
  done
  sed -n 's|\(.*\)/.*|./\1|p' <<<"$files" | sort -u
}

# gotest_list FLAG NAME... runs tests by their names. It fails if one does not exist.
gotest_list() {
  local flag=$1 packages
  shift
  packages=$(test_packages "$@")
  # shellcheck disable=SC2086 # one argument for each package
  gotest "$flag" -run "$(exactly "$@")" $packages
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
