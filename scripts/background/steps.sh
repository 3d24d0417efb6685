# shellcheck shell=bash
# Runs steps of scripts/test.sh in the background. It sets the trap for EXIT.

# begin NAME runs the function of that name while the next steps run, because it mostly waits, or uses one core.
begin() {
  mkdir -p bin
  set -m # the step gets a process group, so that its children can be ended with it
  "$1" </dev/null >"bin/$1.txt" 2>&1 &
  set +m
  printf -v "step_pid_$1" %d "$!"
  trap abandon EXIT
}

# finish NAME waits for the end of a step, ends what it has left running, and prints its output.
finish() {
  local pid=step_pid_$1 status=0
  wait "${!pid}" || status=$?
  kill -- "-${!pid}" 2>/dev/null || true
  unset "$pid"
  cat "bin/$1.txt"
  return "$status"
}

# abandon ends the steps that were not finished, with their children.
abandon() {
  local pid
  for pid in ${!step_pid_*}; do kill -- "-${!pid}" 2>/dev/null || true; done
}
