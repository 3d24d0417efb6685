# shellcheck shell=bash
# The reports of scripts/simulate.sh. Each function reads a file with the lines of history.sh.

# totals FILE prints the number of histories, their simulated time, and the number of findings.
totals() {
  awk '{ findings += $2; seconds += $3 }
    END { printf "%d histories, %.1f simulated hours, %d findings", NR, seconds / 3600, findings }' "$1"
}

# failed FILE prints the name and the hash of each history with a finding, once for each name.
failed() { awk '$2 && !seen[$1]++ { print $1, $4 }' "$1"; }

# excuses FILE prints the shares of Gets at which the model would have excused a wrong outcome. It
# prints nothing if no history has counted them.
excuses() {
  awk 'function share(outcome, column,    gets) {
      gets = sum[column + 1]
      if (gets > 0) {
        printf "simulate: %s would have been excused at %.1f %% of %.0f Gets\n",
          outcome, 100 * sum[column] / gets, gets
      }
    }
    function shares(where, column) {
      share(where "a stale value", column)
      share(where "a lost value", column + 2)
      share(where "a second load", column + 4)
    }
    { for (i = 5; i <= 16; i++) sum[i] += $i }
    END { shares("", 5); shares("with only graceful changes, ", 11) }' "$1"
}

# hashes FILE KIND prints each hash of each history, and how many runs had it.
hashes() {
  awk '{ print $1, $4 }' "$1" | sort -V | uniq -c |
    awk -v kind="$2" '{ printf "simulate: %s %s: trace hash %s in %d %s\n",
      kind, $2, $3, $1, $1 == 1 ? "run" : "runs" }'
}

# replay_errors FILE KIND prints why the hashes do not show an exact replay, or nothing if they do.
replay_errors() {
  awk -v kind="$2" 'function report(text) {
      if (!reported[$1]++) printf "simulate: %s %s: %s\n", kind, $1, text
    }
    $4 == "none" { report("a run has no trace hash"); next }
    ($1 in hash) && hash[$1] != "#" $4 { report("the trace hashes differ between runs") }
    ($4 in owner) && owner[$4] != "#" $1 { report("another history has the same trace hash") }
    # With the prefix, awk compares strings. It would round long numbers.
    { hash[$1] = "#" $4; owner[$4] = "#" $1 }' "$1"
}
