# shellcheck shell=bash
# Runs stages, counts their tests and prints the summary. Sourced by test.sh, which provides `run_stage`, UNCOUNTED and the directory LOGS.

PASSED=0
FAILED=0
HAS_FAILED=

# children_cpu_seconds PID: the CPU time of the processes that it has waited for, with their descendants.
children_cpu_seconds() { awk -v ticks="$(getconf CLK_TCK)" '{ print int(($16 + $17) / ticks) }' "/proc/$1/stat"; }

# stage NAME COMMAND...: prints what it is and how long it took; ends the whole run if it fails.
stage() {
  local name=${STAGE_PREFIX:-}$1 begun=$SECONDS passed_before=$PASSED code=0
  local log=$LOGS/$name.log shell=$BASHPID cpu_before cpu_seconds
  cpu_before=$(children_cpu_seconds "$shell")
  shift
  echo "=== $name"
  if can_run "${name#epoll:}"; then "$@"; fi > >(tee "$log") 2>&1 || code=$?
  wait "$!" # the log is complete only when tee has ended
  count "$log"
  if [ "$code" -eq 0 ]; then check_outcome "${name#epoll:}" "$log" $((PASSED - passed_before)) || code=1; fi
  # Rust's test harness has counted the skipped tests as passed.
  PASSED=$((PASSED - $(grep -ao '^skip  test [^ ]*' "$log" | sort -u | wc -l)))
  cpu_seconds=$(($(children_cpu_seconds "$shell") - cpu_before))
  printf '%5d s  %5d s CPU  %s\n' $((SECONDS - begun)) "$cpu_seconds" "$name" >>"$LOGS/times"
  if [ "$code" -ne 0 ]; then
    echo "=== what failed, once more" # who is shown only the end of a long output finds it here
    failures "$log"
    echo "=== $name FAILED after $((SECONDS - begun)) s (exit code $code)"
    fail
  fi
  echo "=== $name done in $((SECONDS - begun)) s, with $cpu_seconds s of CPU time"
}

# check_outcome STAGE LOG PASSED: fails, with the reason in LOG, if a stage whose command succeeded must not pass.
check_outcome() {
  local reason
  if grep -qaE '^[0-9]+ passed, [1-9][0-9]* failed$' "$2"; then
    reason='the stage counted a failure, but its exit code hid it'
  elif [ "${FORBID_SKIPS:-0}" != 0 ] && grep -qaE '^skip  .*\[(rights|tool)\]$' "$2"; then
    reason='FORBID_SKIPS allows no skip for lack of rights or tools'
  elif [ -n "${STAGES_ARE_NAMED:-}" ] && grep -qa '^skip  stage ' "$2"; then
    reason='a stage that was asked for by name did not run'
  elif [ "$3" -eq 0 ] && [[ " ${UNCOUNTED[*]} " != *" $1 "* ]] && ! grep -qa '^skip  ' "$2"; then
    reason='the stage ran no test'
  else
    return 0
  fi
  echo "FAILED: $reason" >>"$2"
  return 1
}

failures() { grep -aE -A4 '\bFAIL(ED|URE)?\b|panicked at|^error' "$1" | cut -c1-400 | head -n 40; }

# Adds the closing lines of a stage's runners to the total.
count() {
  local passed failed
  read -r passed failed < <(sed -nE 's/^([0-9]+) passed, ([0-9]+) failed$/\1 \2/p' "$1" | awk '{ p += $1; f += $2 } END { print p + 0, f + 0 }')
  PASSED=$((PASSED + passed))
  FAILED=$((FAILED + failed))
}

# The "skip" lines come from can_run, from testing/kit/src/skip.rs, and from the interop runners.
summary() {
  local skips
  if [ -f "$LOGS/times" ]; then
    echo "=== stages, $SECONDS s in all, with $(awk '{ sum += $3 } END { print sum }' "$LOGS/times") s of CPU time"
    cat "$LOGS/times"
  fi
  skips=$(find "$LOGS" -maxdepth 1 -name '*.log' -exec sed -n 's/^skip  //p' {} + | sort -u)
  if [ -n "$skips" ]; then printf '=== skipped, and not counted as passed\n%s\n' "$skips"; fi
  echo "$PASSED passed, $FAILED failed"
}

fail() {
  FAILED=$((FAILED > 0 ? FAILED : 1))
  summary
  exit 1
}

one_by_one() {
  local name
  for name in "$@"; do run_stage "$name"; done
}

# side_by_side N STAGE...: N stages at a time, in this order, each in a process of its own. A stage's output is printed whole when it ends.
side_by_side() {
  local most=$1 name code=0
  shift
  echo "=== side by side, $most at a time: $*"
  printf '%s\n' "$@" | xargs -P "$most" -n 1 bash test.sh --captured "$LOGS" || code=$?
  for name in "$@"; do
    if [ -f "$LOGS/$name.log" ]; then count <(tail -n 1 "$LOGS/$name.log"); fi
    if [ -f "$LOGS/$name.failed" ]; then sed -n '/^=== what failed, once more/,$p' "$LOGS/$name.log"; fi
  done
  if [ "$code" -ne 0 ]; then HAS_FAILED=1; fi
  if [ -n "$HAS_FAILED" ] && [ -z "${KEEP_GOING:-}" ]; then fail; fi
}

# captured DIR STAGE: one stage of side_by_side, whose LOGS is DIR. None starts after a failure, but those that run are waited for.
captured() {
  if [ -z "${KEEP_GOING:-}" ] && compgen -G "$1/*.failed" >/dev/null; then return; fi
  (run_stage "$2" && echo "$PASSED passed, $FAILED failed") >"$1/$2.log" 2>&1 </dev/null || touch "$1/$2.failed"
  cat "$LOGS/times" >>"$1/times"
  flock "$1" cat "$1/$2.log"
  [ ! -f "$1/$2.failed" ]
}
