# shellcheck shell=bash disable=SC2154
# Runs, counts and times the steps of .ci/run. They report through files in $work, so a step may run in the background.

declare -A background=()
touch "$work"/{counts,times,skipped,failures,tried}

say() { printf '\n== %s (%ds)\n' "$*" "$SECONDS"; }

# skipped NAME REASON: says so now, and again in the summary.
skipped() { say "$1: NOT CHECKED, $2"; echo "$1: $2" >> "$work/skipped"; }

# fail NAME [COUNT]
fail() { echo "FAIL: $1" | tee -a "$work/failures"; echo "0 ${2:-1}" >> "$work/counts"; }

# note_time NAME START CPU_SECONDS: keeps a line for the summary.
note_time() { printf '%6d %6s  %s%s\n' $((SECONDS - $2)) "$3" "$1" "${in_background:+ (background)}" >> "$work/times"; }

# timed NAME COMMAND...: runs a preparation in this shell. Its failure does not end the run.
timed() {
  local start=$SECONDS status=0
  say "$1"
  "${@:2}" || status=$?
  last_status=$status
  note_time "$1" "$start" -
}

# Whether the last step or preparation of this shell did.
succeeded() { [ "$last_status" -eq 0 ]; }

# step SECONDS NAME COMMAND...: one check. It counts what its output counts, in cargo's words or as `N passed, M failed`.
# Otherwise it counts only a failure.
step() {
  local limit=$1 name=$2 output=$work/output.$BASHPID start=$SECONDS TIMEFORMAT='%0U + %0S' ok bad; shift 2
  say "$name"
  last_status=0
  { time timeout "$limit" "$@" 2>&1; } 2> "$output.cpu" | tee "$output" || last_status=$?
  note_time "$name" "$start" $(($(tail -n 1 "$output.cpu")))
  read -r ok bad < <(awk '
    /^test result:/ { for (i = 1; i < NF; i++) { if ($(i + 1) == "passed;") ok += $i; if ($(i + 1) == "failed;") bad += $i } }
    /^[0-9]+ passed, [0-9]+ failed$/ { own = $1; own_bad = $3 }
    END { print ok + own, bad + own_bad }' "$output")
  echo "$ok 0" >> "$work/counts"
  grep -aE 'crash points tried$|fresh clusters tried|^largest process' "$output" | sed "s|^|$name: |" >> "$work/tried" || true
  if succeeded && [ "$bad" -eq 0 ]; then return; fi
  fail "$name" $((bad > 0 ? bad : 1))
  grep -aE '^FAIL|^seed [0-9]+|^test .* FAILED$|has been running for over|panicked at' "$output" | sort -u >> "$work/failures" || true
  # The indented lines after a failed comparison say what was expected and what came.
  awk '/^FAILED / { shown = 1; next } !/^    / { shown = 0 } shown && ++lines <= 60' "$output" >> "$work/failures"
  [ "$last_status" -ne 124 ] || echo "$name: ended after $limit seconds" >> "$work/failures"
}

# start_background NAME low|idle COMMAND...: runs steps with that priority. Their output follows in `finish_background NAME`.
start_background() {
  local name=$1 priority=$2; shift 2
  (
    in_background=1 shell=$BASHPID
    [ "$priority" = idle ] && chrt --idle --pid 0 "$shell" || renice -n 15 -p "$shell" > /dev/null || true
    "$@"
  ) > "$work/$name.log" 2>&1 &
  background[$name]=$!
}

# Does nothing unless it was started.
finish_background() {
  [ -n "${background[$1]:-}" ] || return 0
  local start=$SECONDS
  say "waiting for $1"
  wait "${background[$1]}" || fail "$1 broke off"
  background[$1]=
  cat "$work/$1.log"
  note_time "waiting for $1" "$start" -
}

# Fails if a step has.
summarize() {
  local passed failed
  read -r passed failed < <(awk '{ ok += $1; bad += $2 } END { print ok + 0, bad + 0 }' "$work/counts")
  say "seconds of each step. CPU time leaves out the servers that several steps share"
  printf '%6s %6s\n' wall CPU
  cat "$work/times"
  if [ -s "$work/tried" ]; then say "what was measured"; cat "$work/tried"; fi
  if [ -s "$work/skipped" ]; then say "what was skipped"; cat "$work/skipped"; fi
  if [ -s "$work/failures" ]; then say "what failed, once more"; cat "$work/failures"; fi
  printf '\n%d passed, %d failed\n' "$passed" "$failed"
  [ "$failed" -eq 0 ]
}
