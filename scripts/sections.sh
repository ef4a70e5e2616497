# shellcheck shell=bash
# Runs the sections of `scripts/test` and `.ci/run`, and measures each. Both source this file in the project's root.

export CARGO_TARGET_DIR=${CARGO_TARGET_DIR:-$PWD/target}
export CARGO_TERM_PROGRESS_WHEN=never
mkdir -p "$CARGO_TARGET_DIR"

# The script that is called first owns the table of times, and a script that it calls adds to that.
if [[ -z ${SECTION_TIMES-} ]]; then
    export SECTION_TIMES=$CARGO_TARGET_DIR/section-times
    : >"$SECTION_TIMES"
fi

job_names=()
job_pids=()
job_logs=()

fail() { echo "${0##*/}: $*" >&2; exit 1; }

# The subshell has its own count of processor time, which no background job adds to.
measured() { # NAME COMMAND...
    local TIMEFORMAT="%0R %0U %0S $1"
    shift
    (set -e; { time "$@" 2>&3 3>&-; } 3>&2 2>>"$SECTION_TIMES")
}

heading() { printf '\n==> [%02d:%02d] %s\n' $((SECONDS / 60)) $((SECONDS % 60)) "$*"; }

section() { # NAME COMMAND...
    heading "$1"
    measured "$@"
}

# Runs a section in the background. `finish_jobs` prints its output.
background() { # NAME COMMAND...
    local log=$CARGO_TARGET_DIR/job-${0##*/}-${#job_names[@]}.log
    heading "in the background: $1 (log: $log)"
    # Job control gives it its own process group, and does not mask the signals that tests send.
    set -m
    measured "$@" >"$log" 2>&1 </dev/null &
    set +m
    job_names+=("$1")
    job_pids+=("$!")
    job_logs+=("$log")
}

# Such a command gets a core only while no test wants one, so it does not disturb their timing.
when_idle() { chrt --idle 0 "$@"; }

# Waits for all background jobs, and fails afterwards if any has failed.
finish_jobs() {
    local job failed=()
    for job in "${!job_names[@]}"; do
        heading "the output of: ${job_names[job]}"
        wait "${job_pids[job]}" || failed+=("'${job_names[job]}'")
        cat "${job_logs[job]}"
    done
    ((${#failed[@]} == 0)) || fail "failed: ${failed[*]}"
}

# Containers are not counted: they are children of the Docker daemon.
print_times() {
    heading "seconds for each section"
    awk 'BEGIN { printf "%8s %10s\n", "elapsed", "processor" }
        { elapsed = $1; used = $2 + $3; all += used; sub(/^[0-9]+ [0-9]+ [0-9]+ /, ""); printf "%8d %10d  %s\n", elapsed, used, $0 }
        END { printf "%8d %10d  in all\n", total, all }' total="$SECONDS" "$SECTION_TIMES"
}

end_jobs() {
    local pid
    for pid in $(jobs -p); do kill -- "-$pid" 2>/dev/null || kill "$pid" 2>/dev/null || true; done
    wait
}
trap end_jobs EXIT
