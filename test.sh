#!/usr/bin/env bash
# All tests of the repository; docs/internals/development.md describes the tiers and the stages.
#   ./test.sh                    most Rust tests. It needs only the build's tools and Python, and installs nothing.
#   ./test.sh clients-and-tools  the linters, the Rust tests of clusters, and a short run of each outside client and tool. `.ci/run` calls both.
#   ./test.sh long [PART...]     nearly everything, or these of LONG_PARTS, after the checks and builds that all need.
#   ./test.sh STAGE...           these stages, one by one; none may be skipped. `epoll:STAGE` runs one on epoll.
# The second and the third install missing tools if this user may. What still lacks a tool or a right is skipped, or fails with FORBID_SKIPS=1.
# No stage starts after one has failed, except that KEEP_GOING=1 goes on after a failure among stages that run side by side.
# Ends with the time and the CPU time of each stage, the skips and "N passed, M failed".
set -uo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")" || exit 1
. scripts/needs.sh
. scripts/stages.sh

CACHE=${INTEROP_CACHE:-${XDG_CACHE_HOME:-$HOME/.cache}/uringmq-interop}
LOGS=$(mktemp -d "${TMPDIR:-/tmp}/uringmq-test.XXXXXX") || exit 1
trap 'rm -rf "$LOGS"' EXIT
# With it, some tests rewrite the files that they should check.
unset UPDATE
if [ -n "${CI:-}" ]; then export CARGO_INCREMENTAL=0; fi
export CARGO_TERM_COLOR=${CARGO_TERM_COLOR:-never}
CARGO_TEST=(python3 -B scripts/rust_tests.py)

if ! has cargo; then
  echo "cargo is missing: install Rust with rustup (stable, with rustfmt and clippy)"
  fail
fi
if ! command -v python3 >/dev/null; then
  echo "python3 is missing: install Python 3.15 or newer"
  fail
fi

# Tests that run in one process together open more than the usual 1,024 files.
ulimit -Sn "$(ulimit -Hn)"
# All processes of a user share the locked-memory limit. Under a higher one, the first servers would register their
# buffers and leave nothing for the rings of the others.
if locked_memory_is_limited && [ "$(ulimit -Hl)" -ge "$LOCKED_KIB" ]; then ulimit -l "$LOCKED_KIB"; fi

# What no compiler says: imports against the layers, broken links, the manual's length, sources that no `mod` names, leftovers, absolute paths of one machine.
tree() {
  (cd scripts && python3 -B -m unittest -q test_*.py) \
    && python3 -B scripts/layers.py && python3 -B scripts/links.py && python3 -B scripts/manual.py && python3 -B scripts/excerpts.py && python3 -B scripts/tree.py \
    && python3 -B bench-harness/interop/grpc/table/differences.py
}

format() { cargo fmt --all --check && rustfmt --edition 2024 --check testing/fuzz/targets/*.rs bench-harness/interop/grpc/rust/src/*.rs; }

# One build for the Rust tests and for the servers that other stages start. `cargo build` would compile the store again, without its test features.
build() { cargo test --no-run --quiet; }

server_binary() { echo "${URINGMQ_BIN:-${CARGO_TARGET_DIR:-$PWD/target}/debug/uringmq}"; }

# The rigs of the same build as the server. An installed server has none beside it, and gets those of the `build` stage.
rigs_binary() {
  local beside
  beside=$(dirname "$(server_binary)")/uringmq-rigs
  if [ -x "$beside" ]; then echo "$beside"; else echo "${CARGO_TARGET_DIR:-$PWD/target}/debug/uringmq-rigs"; fi
}

# with_interop COMMAND...: runs a function of target.sh.
with_interop() (
  HERE=$PWD/bench-harness/interop
  . "$HERE/target.sh"
  "$@"
)

# Fetches Apache's jars and the Python clients once, before stages that run side by side need them.
clients() { with_interop apache_lib && with_interop apache_lib_4 && with_interop python_env && grpc --fetch --only secure --client java --client python; }

# Shell and Python outside these directories are older than the checks.
lint() {
  local bin node
  bin=$(with_interop python_env)/bin || return
  node=$(dirname "$bin")/node-tools-2
  [ -x "$node/node_modules/.bin/tsc" ] || npm install --silent --prefix "$node" eslint@10.17.0 @eslint/js@10.0.1 globals@17.16.0 prettier@3.10.3 typescript@7.1.2 || return
  shellcheck -x .ci/run scripts/{needs,stages}.sh scripts/check-* bench-harness/interop/run-{driver,controller,dledger,migration,pairs,stores,storm,two-masters,security,operations,mqadmin,grpc,availability,tiering,nodes,manifests,speed,examples} examples/{*/run,grpc/*/run,grpc/create-topics,create-user,tls.sh} bench-harness/interop/grpc/lint bench-harness/interop/{hosts.sh,kit.sh,apache/serve} bench-harness/interop/{grpc,availability,tiering}/*.sh deploy/build-{deb,release} deploy/debian/* scripts/debian-kernel/{run,fetch,build-root,guest/main,guest/*.sh} \
    && "$bin/ruff" check --no-cache bench-harness/interop/{python,operations,mqadmin,manifests,availability,tiering} scripts \
    && "$bin/mypy" --strict --cache-dir /dev/null --exclude '/test_' scripts bench-harness/interop/{tiering,availability} \
    && (cd tools/console && NODE_PATH=$node/node_modules "$node/node_modules/.bin/eslint" assets) \
    && (cd tools/console && "$node/node_modules/.bin/prettier" --log-level warn --check assets/*.js assets/*.css types.d.ts && "$node/node_modules/.bin/tsc" -p jsconfig.json) \
    && bench-harness/interop/grpc/lint "$node"
}

# The definition of the hosted CI.
workflow() {
  local actionlint
  actionlint=$(command -v actionlint || with_interop conda_program actionlint actionlint=1.7.12) && "$actionlint" .github/workflows/*.yml
}

# A few rounds of the benches that have a short mode, to show that they still work.
benches() { cargo test --quiet --bench filter --bench frame --bench lookup; }

# unit [MODULE_FLAG...] -- [FILTER...]: see scripts/rust_tests.py.
# Each of these tests also waits for its servers, so eight keep two cores busy.
# Limited locked memory holds the rings of two tests (common/rings.rs), and only if no server starts a shard on each of many cores.
unit() {
  local pinned=()
  if rings_are_limited; then pinned=(taskset -c "$(two_cpus)"); fi
  RUST_TEST_THREADS=${RUST_TEST_THREADS:-8} "${pinned[@]}" "${CARGO_TEST[@]}" --tests "$@" --skip=campaign::
}

# ignored [FLAG...] FILTER: the integration tests that `unit` leaves out because of their cost.
ignored() { "${CARGO_TEST[@]}" --test integration -- --ignored "$@"; }

# The store on the simulated disk, crashed at each of its I/O operations; SEEDS=n or MINUTES=n for another length.
# It only computes, so it gives way to stages that have deadlines.
campaign() { nice -n 5 "${CARGO_TEST[@]}" --test integration -- --nocapture "campaign::${1:-}"; }

# model JOBS FLAG...: random sequences of operations on real brokers, compared with a model of what each group is owed.
model() {
  local limits=(--jobs "$1")
  if rings_are_limited; then limits=(--jobs 1 --shards "1,2,4"); fi
  "$(rigs_binary)" model --binary "$(server_binary)" "${limits[@]}" "${@:2}"
}

interop() { bench-harness/interop/run --target ours "$@"; }

stores() { bench-harness/interop/run-stores "$@"; }

# Kills the broker and its clients at random; all that was acknowledged is consumed.
storm() { bench-harness/interop/run-storm --seconds "$1"; }

# DROPS lost responses for each client, and KILLS kills of a master that stays down.
stored_once() {
  bench-harness/interop/run-availability --only aliases --only lost-responses --only dead-master --only apache-opens \
    --rate 20 ${DROPS:+--drops "$DROPS"} ${KILLS:+--kills "$KILLS"}
}

pairs() { bench-harness/interop/run-pairs "$@"; }

migration() { bench-harness/interop/run-migration; }

two_masters() { bench-harness/interop/run-two-masters; }

dledger() { bench-harness/interop/run-dledger; }

security() { bench-harness/interop/run-security "$@"; }

grpc() { bench-harness/interop/run-grpc "$@"; }

# Apache's brokers under our controllers, then one of ours beside one of Apache's, either first; and the same under Apache's controllers,
# from which the brokers then move to ours.
controller() {
  local brokers
  for brokers in apache,apache ours,apache apache,ours; do
    bench-harness/interop/run-controller --brokers "$brokers" || return
  done
  bench-harness/interop/run-controller --make apache --brokers apache,ours --move || return
  bench-harness/interop/run-controller --make apache --brokers ours,apache --move
}

# kill_loop FLUSH_DISK_TYPE ROUNDS [chaos|memory]: kill -9 under load and restart, over and over on one store; everything acknowledged must be
# there. With chaos, the log is damaged behind the last acknowledged record before each restart. With memory, the broker acknowledges
# from its ring.
kill_loop() (
  HERE=$PWD/bench-harness/interop REPO=$PWD TARGET=ours SHARDS=2 FLUSH=$1
  . "$HERE/target.sh"
  bin=$(server_binary)
  dir=$LOGS/kill-$1-${3:-}
  conf=$dir/broker.conf
  mkdir -p "$dir/store"
  read -r namesrv_port broker_port <<<"$(free_ports)"
  write_conf "$conf" "$dir/store" "$namesrv_port" "$broker_port"
  echo flushConsumerOffsetInterval=100 >>"$conf" # two saves before most kills, for what they saved is judged
  what=(kill)
  if [ "${3:-}" = memory ]; then
    rings=$(mktemp -d /dev/shm/uringmq-test.XXXXXX)
    trap 'rm -rf "$rings"' EXIT
    printf 'asyncFlushAck=MEMORY\nasyncFlushRingDir=%s\n' "$rings" >>"$conf"
    what=(kill --min-ms 100 --max-ms 800)
  fi
  if [ "${3:-}" = chaos ]; then what=(chaos --json --store "$dir/store" --min-ms 100 --max-ms 800); fi
  if timeout $((900 + 5 * $2)) "$bin" bench "${what[@]}" --start "${bin@Q} standalone -c ${conf@Q}" --broker "127.0.0.1:$broker_port" --rounds "$2" 2>&1 | tee "$dir/report" \
    && grep -qF "{\"rounds\":$2," "$dir/report" && ! grep -q 'offsets were not verified' "$dir/report" && "$bin" store check "$dir/store"; then
    rm -rf "$dir"
    echo "1 passed, 0 failed"
  else
    echo "0 passed, 1 failed"
    return 1
  fi
)

# cluster LETTER SECONDS FAULTS [FLAG...]: three brokers, three controllers and two NameServers in network namespaces, with faults by a seed
# that is printed; a checker judges what clients saw and what the replicas have. On a violation the history stays. docs/internals/testing.md has more.
# Each stage has its own LETTER, which names its namespaces, subnet and directory.
cluster() (
  bin=$(server_binary)
  dir=${TMPDIR:-/tmp}/uringmq-cluster-$1
  report=$LOGS/cluster-$1.report
  if as_root env URINGMQ_IO_BACKEND="${URINGMQ_IO_BACKEND:-}" timeout $(($2 + 900)) "$(rigs_binary)" cluster --bin "$bin" --dir "$dir" --prefix "uq$1" \
    --subnet "$(printf '10.231.%d' "'$1")" --seconds "$2" --nemesis "$3" ${SEED:+--seed "$SEED"} "${@:4}" | tee "$report" && grep -qx '0 violations' "$report"; then
    as_root rm -rf "$dir"
    echo "1 passed, 0 failed"
  else
    echo "what it left: $dir"
    echo "0 passed, 1 failed"
    return 1
  fi
)

# The faults that replace the master without a heartbeat timeout.
FAILOVERS=kill,elect,stop,elect-joiner,short-log,rolling-restart,block-port,stop-all,empty-log,kill-all,replace-broker

# With shorter timeouts than the defaults. It fails if the time limit comes first.
cluster_100() {
  cluster d 1800 "$FAILOVERS,elect,pause,kill,elect,partition,stop,kill" --failovers 100 \
    --set checkSyncStateSetPeriod=1000 --set slaveTimeout=1500 --set controllerHeartBeatTimeoutMills=5000 \
    | awk '{ print; fflush() } /^seed .* failovers$/ { n = $3 } END { if (n < 100) { print "FAILED: fewer than 100 failovers"; exit 1 } }'
}

# FAULTS faults of one node, 200 by default. Each run has 50, because every fault reads the whole log back, and a seed draws one layout.
cluster_flaws() {
  local files=damage-file,truncate-file,delete-file,roll-back-file,damage-file left
  for ((left = ${FAULTS:-200}; left > 0; left -= 50)); do
    cluster h 1800 "$files,change-setting,clone-store,$files,nearly-full,change-setting,$files,stutter,change-setting,swap-address" \
      --faults $((left < 50 ? left : 50)) --shards 1,1,2,8 --producers 1 --pause-ms 50 --queues 2 --state-pause-ms 300 --set minInSyncReplicas=2 || return
  done
}

# cluster_nodes LETTER SECONDS FAULTS [FLAG...]: the same with three secured `uringmq node` processes that find each other by DNS.
cluster_nodes() { cluster "$@" --nodes --shards 1,2,4; }

# The commit of the last release, the only one that can form a cluster with this one.
RELEASE=0812bd37

# release_binary COMMIT: prints the path of that release's binary, which is built once.
release_binary() {
  local binary=$CACHE/uringmq-$1 tree=$LOGS/$1
  if [ ! -x "$binary" ]; then
    mkdir -p "$tree" "$CACHE" && git archive "$1" | tar -x -C "$tree" \
      && (cd "$tree" && URINGMQ_COMMIT=$1 nice -n 5 cargo build --release --locked --quiet --target-dir target) \
      && cp "$tree/target/release/uringmq" "$binary.part" && mv "$binary.part" "$binary" || return
  fi
  echo "$binary"
}

# Upgrades from the last release: separately run servers, and then three secured nodes under Apache's clients.
upgrade_last_release() {
  local old
  old=$(release_binary "$RELEASE") && cluster e 60 "$FAILOVERS" --upgrade-from "$old" && bench-harness/interop/run-nodes --upgrade-from "$old"
}

# Changes the hosts and secrets of a cluster that the last release has founded.
changes_after_last_release() {
  local old
  old=$(release_binary "$RELEASE") && bench-harness/interop/run-nodes --changes --founded-by "$old"
}

# fuzz SECONDS: each target of testing/fuzz/targets for so long, under libFuzzer. It needs a nightly compiler, and a C++ one.
fuzz() (
  rustup run nightly cargo --version || rustup toolchain install nightly --profile minimal || return
  command -v cargo-fuzz >/dev/null || cargo install --locked --debug cargo-fuzz || return
  cp Cargo.lock testing/fuzz/targets/ && cd testing/fuzz || return
  for target in $(cargo fuzz list --fuzz-dir targets); do
    # The parsers have no unsafe code, so a sanitizer would only slow them down.
    cargo +nightly fuzz run --fuzz-dir targets --sanitizer none --debug-assertions --codegen-units 16 "$target" \
      -- -max_total_time="$1" -timeout=20 -verbosity=0 -print_final_stats=1 || return
    echo "1 passed, 0 failed"
  done
)

# The package's units on Debian 12's kernel, under QEMU. It installs QEMU itself, because `tools` also runs where no stage needs that.
debian_kernel() {
  local qemu=qemu-system-${ARCH:-x86_64} package=qemu-system-x86
  if [ "${ARCH:-}" = aarch64 ]; then package=qemu-system-arm; fi
  if ! grep -qx VERSION_CODENAME=bookworm /etc/os-release; then
    echo "skip  stage debian-kernel: needs the apt sources and libraries of Debian 12 [machine]"
    return
  fi
  if ! { has "$qemu" && has fakeroot && has dpkg-shlibdeps; }; then
    if ! has root; then
      echo "skip  stage debian-kernel: needs $qemu, fakeroot and dpkg-shlibdeps [tool]"
      return
    fi
    as_root apt-get update -q \
      && as_root env DEBIAN_FRONTEND=noninteractive apt-get install -y -q --no-install-recommends "$package" fakeroot dpkg-dev || return
  fi
  scripts/debian-kernel/run
}

# deny CHECK...: checks the dependencies by deny.toml. The check `advisories` fetches RustSec's database from GitHub.
deny() {
  command -v cargo-deny >/dev/null || cargo install --locked --debug cargo-deny || return
  cargo deny check "$@" && echo "1 passed, 0 failed"
}

# Two runs: the choice of Java classes would be taken for one of Go tests.
interop_3() { interop --shards 3 --async --only java5 --tests "$SHORT" && interop --shards 3 --async --only go; }

interop_short() { interop --only java5 --tests "$SHORT" && interop --only go --only python; }

# The classes that touch sends, pulls, groups, locks and retries: for the short run, and for other numbers of shards.
SHORT='SendTest,PushTest,OrderlyTest,RetryTest,PullTest'

# The Rust tests that lean most on sockets, files and task order: for the short run on epoll.
BACKEND_TESTS=(differential:: log_on_real_disk:: kill::async_flush kill::sync_flush failover::kills_of_masters)

# `unit` has all Rust tests, and `unit-quick` all but these three lists.
# The top-level modules of the integration tests that test several servers together. `unit-cluster` runs them, without the other two lists.
CLUSTER_MODULES=(cluster controllers failover one_fault replication several)
# These, which are `unit-slow`, led the list of the slowest.
SLOW_TESTS=(
  parsers::files differential::responses_match_apaches_with_four_shards differential::ours_answers_as_apaches
  carrying::eight_thousand_timers reading::a_consumer_misses_and_repeats_nothing cost::changing_one_of_50_000_topics
  definitions::a_second_run_finishes members::a_lost_host_is_replaced secrets::all_servers_of_a_node secrets::certificates_are_renewed
  two_brokers_lose_nothing three_brokers_of_which_one_may_join three_brokers_in_sync_lose_nothing former_members_stay_eligible
)
# These take still more CPU time, and run only in the long tier.
LONG_TESTS=(
  node::a_group_leaves_a_host_out_twice node::a_joined_group_has_the_users node::doctor_names_a_group
  members::a_group_grows_to_five members::another_group_follows secrets::an_open_group_is_secured secrets::both_passwords
  lost_hosts::doctor_names_the_way_back secrets::two_nodes_serve_while node::two_empty_nodes_of_five node::safe_changes node::shared_settings::a_node_
  compaction::a_new_consumer_gets_the_newest_of_100_000 healing::a_hundred_damaged_places
  internal_ports::a_secured_group_fails_over lagging::a_drain_reads lagging::a_few_queues limits::the_benchmark_runs_every_case
  inner_batch::lost_and_damaged_queue_files history::a_master_that_has_lost_a_segment
)
WITHOUT_COSTLY=("${SLOW_TESTS[@]/#/--skip=}" "${LONG_TESTS[@]/#/--skip=}")

run_stage() {
  local number=
  if [[ $1 =~ -([1-9][0-9]*)$ ]]; then number=${BASH_REMATCH[1]}; fi
  local numbered=${number:+-$number}
  case $1 in
    epoll:*) URINGMQ_IO_BACKEND=epoll STAGE_PREFIX=epoll: TEST_SUBDIR=epoll run_stage "${1#epoll:}" ;;
    tools)
      stage tools install_tools
      choose_backend >>"$LOGS/backend.log" # its probe needs the C compiler, which may have been missing until now
      ;;
    format) stage format format ;;
    clippy) stage clippy cargo clippy --all-targets --quiet -- -D warnings ;;
    lint) stage lint lint ;;
    workflow) stage workflow workflow ;;
    tree) stage tree tree ;;
    unit) stage unit unit -- ;;
    unit-quick) stage unit-quick unit "${CLUSTER_MODULES[@]/#/--skip-module=}" -- "${WITHOUT_COSTLY[@]}" ;;
    unit-cluster) stage unit-cluster unit "${CLUSTER_MODULES[@]/#/--module=}" -- "${WITHOUT_COSTLY[@]}" ;;
    unit-slow) stage unit-slow unit -- "${SLOW_TESTS[@]}" ;;
    unit-short) stage unit-short unit -- "${BACKEND_TESTS[@]}" ;;
    campaign-short) SEEDS=${SEEDS:-2} stage campaign-short campaign no_crash ;;
    campaign) stage campaign campaign ;;
    "campaign$numbered") MINUTES=$number stage "$1" campaign no_crash ;;
    model) stage model model 6 --seed 1 --sequences 24 ;;
    model-resends) stage model-resends model 6 --seed 1 --sequences 24 --resends ;;
    model-wide) stage model-wide model 6 --seed 2000000000 --sequences 24 ;;
    model-retention) stage model-retention model 6 --seed 4000000000 --sequences 24 ;;
    model-short) stage model-short model 6 --seed 4000000000 --sequences 6 ;;
    "model$numbered") stage "$1" model 32 --seconds $((number * 60)) ${SEED:+--seed "$SEED"} ;;
    build) stage build build ;;
    benches) stage benches benches ;;
    release) stage release cargo build --release --quiet ;;
    clients) stage clients clients ;;
    install) stage install scripts/check-install ;;
    downloads) stage downloads scripts/check-downloads ;;
    readme) stage readme scripts/check-readme ;;
    readme-confined) stage readme-confined scripts/check-readme --confined ;;
    tutorial) stage tutorial scripts/check-tutorial ;;
    stores-short) stage stores-short stores --only apache-kill ;;
    stores) stage stores stores ;;
    pairs-short) stage pairs-short pairs --only ours-leads ;;
    pairs) stage pairs pairs ;;
    migration) stage migration migration ;;
    dledger) stage dledger dledger ;;
    security-short) stage security-short security --only mqadmin --only acl2 --only tls-default --only tls-closed ;;
    security) stage security security ;;
    grpc-short) stage grpc-short grpc --only messages --only java --only secure --client java --client python ;;
    grpc) stage grpc grpc ;;
    grpc-apache) stage grpc-apache grpc --target apache ;;
    operations) stage operations bench-harness/interop/run-operations ;;
    operations-apache) stage operations-apache bench-harness/interop/run-operations apache ;;
    mqadmin) stage mqadmin bench-harness/interop/run-mqadmin ;;
    examples-short) stage examples-short bench-harness/interop/run-examples --short python java ;;
    examples) stage examples bench-harness/interop/run-examples ;;
    manifests) stage manifests bench-harness/interop/run-manifests ;;
    deb-short) stage deb-short as_root env URINGMQ_BIN="$(server_binary)" scripts/check-deb --short ;;
    deb) stage deb as_root env URINGMQ_BIN="$(server_binary)" scripts/check-deb ;;
    debian-kernel) stage debian-kernel debian_kernel ;;
    experiments) stage experiments scripts/check-experiments ;;
    two-masters) stage two-masters two_masters ;;
    controller) stage controller controller ;;
    "storm$numbered") stage "$1" storm $((number ? number * 60 : 45)) ;;
    interop-short) stage interop-short interop_short ;;
    java-short) stage java-short interop --only java5 --tests SendTest,PushTest ;;
    interop) stage interop interop --shards 2 ;;
    interop-1) stage interop-1 interop --shards 1 --split --only java5 --tests "$SHORT" ;;
    interop-3) stage interop-3 interop_3 ;;
    "kill$numbered") stage "$1" kill_loop ASYNC_FLUSH "${number:-4}" ;;
    "kill-sync$numbered") stage "$1" kill_loop SYNC_FLUSH "${number:-4}" ;;
    "kill-memory$numbered") stage "$1" kill_loop ASYNC_FLUSH "${number:-4}" memory ;;
    "chaos$numbered") stage "$1" kill_loop ASYNC_FLUSH "${number:-8}" chaos ;;
    cluster) stage cluster cluster a 240 "$FAILOVERS,replace-controller,pause,partition" ;;
    cluster-clock) stage cluster-clock cluster b 85 clock,replace-controller,kill,pause,clock,replace-broker,partition ;;
    cluster-100) stage cluster-100 cluster_100 ;;
    "cluster$numbered") stage "$1" cluster c $((number * 60)) "$FAILOVERS,kill,pause,partition,one-way,slow,disk-full,slow-disk,replace-controller,power-cut" ;;
    cluster-flaws) stage cluster-flaws cluster_flaws ;;
    cluster-turnover) stage cluster-turnover cluster m 240 "$FAILOVERS,pause,partition" --set commitLogBytesMax=16777216 ;;
    cluster-power) stage cluster-power cluster g 180 power-cut,power-cut-all,power-cut,elect,power-cut-all ;;
    cluster-nodes) stage cluster-nodes cluster_nodes i 900 port,resolver,port,silent-host,port,resolver-failover,port,pause,port,kill,port,one-way ;;
    cluster-ports) stage cluster-ports cluster_nodes j 3600 port-sweep --faults 1 ${PORTS:+--ports "$PORTS"} ;;
    cluster-silent) stage cluster-silent cluster_nodes k 900 silent-host --faults "${FAULTS:-20}" ;;
    cluster-busy) stage cluster-busy cluster_nodes l $((${MINUTES:-30} * 60)) busy ;;
    cluster-upgrade) stage cluster-upgrade upgrade_last_release ;;
    availability) stage availability bench-harness/interop/run-availability ;;
    stored-once) stage stored-once stored_once ;;
    nodes) stage nodes bench-harness/interop/run-nodes ;;
    node-changes) stage node-changes changes_after_last_release ;;
    node-changes-kills) stage node-changes-kills bench-harness/interop/run-nodes --changes --kills ;;
    s3-short) stage s3-short bench-harness/interop/run-tiering requests --skip replay::many_queues ;;
    s3) stage s3 bench-harness/interop/run-tiering requests ;;
    tiering) stage tiering bench-harness/interop/run-tiering faults ;;
    differential) stage differential bench-harness/interop/run-differential ;;
    deny) stage deny deny licenses sources ;;
    advisories) stage advisories deny advisories ;;
    fuzz) stage fuzz fuzz "${FUZZ_SECONDS:-600}" ;;
    bulk) stage bulk ignored --nocapture a_hundred_thousand_ ;;
    churn) stage churn ignored --nocapture node::churn:: ;;
    consume-rate) stage consume-rate ignored --nocapture within_a_tenth_of_its_rate ;;
    million-timers) stage million-timers ignored --nocapture carrying::a_million ;;
    large-tables) stage large-tables ignored tables_beyond_a_frame ;;
    small-files) stage small-files ignored a_master_survives_every_fault_of_every_small_file ;;
    big) stage big interop --shards 2 --only big --big 1000000 ;;
    *)
      echo "unknown stage '$1'; stages: $(printf '%s\n' release unit-cluster availability stored-once nodes node-changes node-changes-kills tiering s3 debian-kernel experiments model-30 cluster-30 consume-rate differential grpc-apache fuzz advisories cluster-upgrade "${DEFAULT[@]}" "${FIRST[@]}" "${SHORT_RUST[@]}" "${SHORT_CLIENTS[@]}" "${RUST[@]}" "${FULL[@]}" "${EPOLL[@]}" "${SOAKS[@]}" "${CLUSTERS[@]}" "${HOSTS[@]}" | sort -u | xargs)"
      echo "0 passed, 1 failed"
      exit 2
      ;;
  esac
}

# The stages that check or prepare something without counting tests. Any other stage fails if it has counted none.
UNCOUNTED=(tools clients format tree lint workflow clippy build benches release)

# One by one, because each keeps two cores busy.
DEFAULT=(format tree build unit-quick model-short campaign-short)
# One by one too: the others need the first of them, and the README's Java example has the default of 3 s for its first send.
FIRST=(tools clients lint workflow build benches readme readme-confined)
# The other lists run side by side, and have their longest stages first. Beside the Rust tests, a JVM can miss its deadlines.
SHORT_RUST=(unit-slow model epoll:unit-short s3-short epoll:model-short)
# clippy uses the time in which the clients wait.
SHORT_CLIENTS=(clippy operations interop-short pairs-short stores-short examples-short security-short grpc-short deb-short manifests epoll:java-short)
# RUST and FULL have the whole of each short stage.
RUST=(campaign unit epoll:unit)
FULL=(stores interop controller grpc examples pairs migration interop-1 interop-3 cluster storm security operations operations-apache mqadmin two-masters cluster-clock tutorial manifests dledger model-resends model-wide model-retention)
EPOLL=(epoll:interop epoll:cluster epoll:kill-50 epoll:model)
SOAKS=(campaign-30 storm-10 chaos-200 kill-memory-200 install downloads big bulk churn million-timers large-tables small-files deb kill-20 kill-sync-20 deny)
# Beside busier stages, their short timeouts would cause elections that no fault explains.
CLUSTERS=(cluster-flaws cluster-turnover cluster-100 cluster-power)
# One by one, because they judge how long sends pause.
HOSTS=(cluster-silent cluster-nodes cluster-ports cluster-busy)

LONG_PARTS=(rust clusters hosts full epoll soaks alone)

long_part() {
  # A debug build would take a fraction of the load, and leave less CPU time to the clients.
  if [ "$1" != rust ]; then local -x URINGMQ_BIN=${URINGMQ_BIN:-${CARGO_TARGET_DIR:-$PWD/target}/release/uringmq}; fi
  case $1 in
    rust) side_by_side 2 "${RUST[@]}" ;;
    clusters) side_by_side 2 "${CLUSTERS[@]}" ;;
    hosts) one_by_one "${HOSTS[@]}" ;;
    full) side_by_side 3 "${FULL[@]}" ;;
    epoll) side_by_side 3 "${EPOLL[@]}" ;;
    soaks) side_by_side 5 "${SOAKS[@]}" ;;
    alone)
      # Apache's broker dispatches and commits after it responds, so on a busy machine it gives other answers.
      run_stage differential
      # The clients of these stages keep their timeouts of 3 s.
      run_stage availability
      run_stage stored-once
      run_stage nodes
      run_stage node-changes
      run_stage node-changes-kills
      run_stage cluster-upgrade
      run_stage tiering
      # It counts fetched bytes, and a reader that is starved for 5 s loses the blocks that were held for it.
      run_stage s3
      # Its three nodes share one emulated CPU.
      run_stage debian-kernel
      # It judges timings.
      run_stage experiments
      # These two keep two cores busy.
      run_stage model-30
      run_stage cluster-30
      # Its consumers must be able to reach their limit.
      run_stage consume-rate
      ;;
  esac
}

if [ "${1:-}" = --captured ]; then
  captured "$2" "$3"
  exit
fi

if has cc; then choose_backend >"$LOGS/backend.log"; fi
case ${1---default} in
  --default) one_by_one "${DEFAULT[@]}" ;;
  -h | --help)
    sed -n '2,/^set /s/^# //p' test.sh
    exit
    ;;
  clients-and-tools)
    if [ $# -gt 1 ]; then
      echo "clients-and-tools takes no arguments"
      fail
    fi
    one_by_one "${FIRST[@]}" unit-cluster
    side_by_side 2 "${SHORT_RUST[@]}"
    side_by_side 3 "${SHORT_CLIENTS[@]}"
    ;;
  long)
    shift
    if [ $# -eq 0 ]; then set -- "${LONG_PARTS[@]}"; fi
    for part in "$@"; do
      if [[ " ${LONG_PARTS[*]} " != *" $part "* ]]; then
        echo "unknown part '$part'; parts: ${LONG_PARTS[*]}"
        echo "0 passed, 1 failed"
        exit 2
      fi
    done
    one_by_one format tree "${FIRST[@]}" clippy release
    for part in "$@"; do long_part "$part"; done
    ;;
  *) STAGES_ARE_NAMED=1 one_by_one "$@" ;;
esac
if [ -n "$HAS_FAILED" ]; then fail; fi
summary
