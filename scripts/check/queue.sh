# shellcheck shell=bash
# Runs steps, and reports their progress. The step NAME is the function step_NAME.

readonly logs=$PWD/bin/check
readonly report_every=${REPORT_EVERY:-30} # seconds; tests shorten it

step=''    # the name of the step that this process belongs to
running=() # the steps in the background, by their process groups

clock() { printf '%d:%02d' $((SECONDS / 60)) $((SECONDS % 60)); }

heading() { printf '\n== %s %s\n' "$(clock)" "$*"; }

# enter NAME makes this process that of a step, and removes the results of its last run.
enter() {
  step=$1
  mkdir -p "$logs"
  rm -f "$logs/$step".json.*
}

# run_step NAME runs a step, and prints how long it took.
run_step() {
  local TIMEFORMAT="$1: %0R s, CPU time %0U s + %0S s"
  enter "$1"
  time "step_$1"
}

# report_progress COMMAND prints what a command prints at regular times, for as long as the script
# runs. It sets the trap for EXIT.
report_progress() {
  local due=$((SECONDS + report_every))
  while sleep 0.5 && kill -0 $$ 2>/dev/null; do
    if ((SECONDS >= due)); then
      echo "   $(clock) still $("$@")"
      due=$((SECONDS + report_every))
    fi
  done &
  reporter=$!
  trap 'kill "$reporter" 2>/dev/null || true' EXIT
}

# run_queue SLOTS NAME... runs steps in their order, so many at a time. It prints the output of each
# one when that ends. The first step that fails ends the script and all other steps. It sets the
# trap for EXIT.
run_queue() {
  local slots=$1 due=$((SECONDS + report_every))
  shift
  trap abandon EXIT
  while (($# > 0 || ${#running[@]} > 0)); do
    while (($# > 0 && ${#running[@]} < slots)); do
      begin "$1"
      shift
    done
    sleep 0.5
    finish_ended
    if ((SECONDS >= due && ${#running[@]} > 0)); then
      echo "   $(clock) still running ${running[*]}"
      due=$((SECONDS + report_every))
    fi
  done
}

# with_idle_work WORK COMMAND... runs a command, and beside it the shell command WORK at the lowest
# priority. WORK only fills caches: its result is ignored, and it ends with the command. It sets the
# trap for EXIT.
with_idle_work() {
  local work=$1
  shift
  trap abandon EXIT
  set -m
  nice -n 19 sh -c "$work" </dev/null >/dev/null 2>&1 &
  set +m
  running[$!]=$work
  disown # or the shell would report its end
  "$@"
  abandon
  running=()
}

# begin NAME starts a step in a process group of its own, so that its children can be ended with it.
begin() {
  mkdir -p "$logs"
  set -m
  run_step "$1" </dev/null >"$logs/$1.txt" 2>&1 &
  set +m
  running[$!]=$1
}

# finish_ended prints the output of the steps that have ended, and ends what they have left running.
finish_ended() {
  local group name status
  for group in "${!running[@]}"; do
    if kill -0 "$group" 2>/dev/null; then continue; fi
    name=${running[$group]} status=0
    wait "$group" || status=$?
    kill -- "-$group" 2>/dev/null || true
    unset "running[$group]"
    heading "$name"
    cat "$logs/$name.txt"
    if ((status != 0)); then
      echo "FAILED: .ci/run ${TEST_TIER:+$TEST_TIER }$name runs this step alone" >&2
      exit 1
    fi
  done
}

# abandon ends the steps that still run, with their children.
abandon() {
  local group
  for group in "${!running[@]}"; do kill -- "-$group" 2>/dev/null || true; done
}
