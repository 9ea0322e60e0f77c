# shellcheck shell=bash source-path=SCRIPTDIR disable=SC2034 # the variables are for the callers
# Every run script sources this first. It adds defaults, a work directory and the Java compiler to the servers of target.sh.
set -uo pipefail
HERE=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
REPO=$(cd "$HERE/../.." && pwd)
. "$HERE/target.sh"

# Without FLUSH, each broker has its own default flushDiskType. Those differ, so a run that compares their figures sets it.
TARGET=ours SHARDS=2 SPLIT=no FLUSH='' KEEP=
CACHE=${INTEROP_CACHE:-${XDG_CACHE_HOME:-$HOME/.cache}/uringmq-interop}
JAVA=${JAVA_HOME:+$JAVA_HOME/bin/}java
# The clients use sun.misc.Unsafe and native libraries. Without these options, the JVM warns of that in their output.
JVM_ACCESS=(--sun-misc-unsafe-memory-access=allow --enable-native-access=ALL-UNNAMED)
# For runs that measure what clients with their default timeouts see.
DEFAULT_CLIENT_JVM=("${JVM_ACCESS[@]}" -Xmx512m -XX:TieredStopAtLevel=1 -XX:+UseSerialGC)
SMALL_JVM=("${DEFAULT_CLIENT_JVM[@]}" -Dcom.rocketmq.remoting.client.connect.timeout=20000)
DRIVERS=$HERE/java/src/drivers

misused() {
  echo "$1" >&2
  usage >&2
  exit 2
}

failed() {
  echo "FAIL  $1"
  echo "0 passed, 1 failed"
  exit 1
}

# summarize PASSED FAILED: prints the last line of a run, and fails if a check failed or none ran.
summarize() {
  if [ $(($1 + $2)) -eq 0 ]; then failed "no check ran"; fi
  echo "$1 passed, $2 failed"
  [ "$2" -eq 0 ]
}

# pytest_summary LOG: summarizes pytest's last line. A skipped test counts as failed.
pytest_summary() {
  local passed failed
  read -r passed failed < <(tail -n 1 "$1" | grep -oE '[0-9]+ (passed|x?failed|error|skipped)' \
    | awk '{ sum[$2 == "passed"] += $1 } END { print sum[1] + 0, sum[0] + 0 }')
  summarize "$passed" "$failed"
}

# all_selected SYNTAX FILTER: fails if a part of the filter matches none of the tests on standard input.
all_selected() { python3 -B "$REPO/scripts/selection.py" "$@"; }

# cargo_test ARGUMENT...: `cargo test`, except that a filter must select a test. Ends with "N passed, M failed".
cargo_test() (cd "$REPO" && python3 -B scripts/rust_tests.py "$@")

# create_work NAME [PARENT]: sets WORK to a new directory. On exit, stops the servers, and removes it unless KEEP is set.
create_work() {
  local parent
  parent=$(realpath -m "${2:-${TMPDIR:-/tmp}}")
  WORK=$(mkdir -p "$parent" && mktemp -d "$parent/uringmq-$1.XXXXXX") || failed "cannot create a directory under $parent"
  trap finish EXIT
  trap 'exit 130' INT TERM
  if [ -n "$KEEP" ]; then echo "logs are in $WORK"; fi
}

finish() {
  local code=$?
  trap - EXIT INT TERM
  stop_target
  if [ -z "$KEEP" ]; then rm -rf "$WORK"; fi
  exit "$code"
}

# compile_java DIR JARS JAVAC_ARGUMENT...: compiles into WORK/DIR, so stages share no output. Includes what the sources use of other packages.
# The clients log nothing, unless another configuration comes earlier on the class path.
compile_java() {
  "${JAVA}c" -J-XX:TieredStopAtLevel=1 --release 25 -encoding UTF-8 -proc:none -sourcepath "$DRIVERS" -d "$WORK/$1" -cp "$2" "${@:3}" \
    && cp "$DRIVERS/rmq.logback-test.xml" "$WORK/$1/"
}

# run_driver COMMAND...: waits for it in the background, so that a signal reaches the trap at once. A driver kills its servers when it ends.
run_driver() {
  local code=0
  "$@" &
  TARGET_PIDS=("$!")
  wait "$!" || code=1
  TARGET_PIDS=()
  return "$code"
}
