# shellcheck shell=bash
# The measurements of `run-tiering speed`. Messages have 1 KiB of JSON with random values. Nothing here is judged.

bench() { "$(our_binary)" bench "$1" --broker "$BROKER" --json "${@:2}" | tail -n 1; }

# field NAME: prints that member of the JSON object on standard input.
field() { python3 -c 'import json, sys; print(json.load(sys.stdin)[sys.argv[1]])' "$1"; }

tier_status() { "$(our_binary)" admin tier status --json -n "$NAMESRV" | python3 -c 'import json, sys; print(json.dumps(json.load(sys.stdin)[0]))'; }

# await_true COMMAND...: for at most five minutes.
await_true() {
  local deadline=$((SECONDS + 300))
  until "$@"; do
    if [ "$SECONDS" -ge "$deadline" ]; then return 1; fi
    sleep 0.5
  done
}

is_uploaded() { [ "$(tier_status | field lagBytes)" = 0 ]; }

has_few_segments() { [ "$(find "$1/store/commitlog" -name '0000*' | wc -l)" -le 3 ]; }

cpu_ticks() { awk '{ print $14 + $15 }' "/proc/$1/stat"; }

# Sends the messages, and waits for their upload if there is a tier.
fill() { bench send --json-bodies --conns 4 --inflight 32 --secs 600 --count "$MESSAGES" >/dev/null && { [ "$1" = none ] || await_true is_uploaded; }; }

# with_broker TARGET NAME SETTINGS COMMAND...: runs the command with a new broker, and its directory as the last argument.
with_broker() {
  # shellcheck disable=SC2034 # start_target reads them
  local dir=$WORK/$2 TARGET=$1 FLUSH=ASYNC_FLUSH MORE_CONF=$3 code=0
  start_target "$dir" && "${@:4}" "$dir" || code=$?
  stop_target
  rm -rf "$dir"
  return "$code"
}

send_cost() {
  local pid=${TARGET_PIDS[-1]} before
  before=$(cpu_ticks "$pid") && fill "$1" || return
  awk -v ticks=$(($(cpu_ticks "$pid") - before)) -v hz="$(getconf CLK_TCK)" -v count="$MESSAGES" -v tier="$1" \
    'BEGIN { printf "CPU time of a send, tier %s: %.2f us\n", tier, ticks / hz / count * 1e6 }'
}

replay() {
  bench pull --from 0 "${@:2}" | python3 -c 'import json, sys; print("replay", sys.argv[1], "{msgs} messages, {errors} errors, {mb_per_s:.0f} MB/s".format(**json.load(sys.stdin)))' "$1:"
}

# Leaves nearly all messages only in the tier.
expire_ours() {
  fill tier && "$(our_binary)" admin updateBrokerConfig -b "$BROKER" -k commitLogBytesMax -v 33554432 >/dev/null && await_true has_few_segments "$1" \
    && echo "the tier has $(tier_status | field storedBytes) bytes for $MESSAGES messages"
}

replay_directory() { expire_ours "$1" && replay "from our directory, first" && replay "from our directory, again"; }

replay_s3() { expire_ours "$1" && replay "from MinIO"; }

replay_distant() { expire_ours "$1" && replay "from MinIO with 30 ms added, 8 queues" && replay "from MinIO with 30 ms added, 1 queue" --queues 1; }

has_apache_uploaded() { [ "$(du -sb "$1" | cut -f1)" -ge $((MESSAGES * 1150)) ]; }

apache_admin() {
  ROCKETMQ_HOME=$1/home "$JAVA" "${JVM_ACCESS[@]}" -Duser.home="$1/home" -cp "$(apache_lib)/*" org.apache.rocketmq.tools.command.MQAdminStartup "${@:2}" -n "$NAMESRV" >/dev/null
}

has_apache_expired() { apache_admin "$1" deleteExpiredCommitLog -b "$BROKER" && has_few_segments "$1"; }

# Apache uploads each queue every 30 s, so the last part takes that long.
replay_apache() {
  fill none && await_true has_apache_uploaded "$WORK/apache-tier" && sleep 35 \
    && apache_admin "$1" updateBrokerConfig -b "$BROKER" -k fileReservedTime -v 0 && await_true has_apache_expired "$1" \
    && replay "from Apache's directory, first" && replay "from Apache's directory, again"
}

measure_speed() {
  local MESSAGES=$((MEGABYTES * 200)) minio proxy proxy_port command code=0
  local ours=$'cleanResourceInterval=500\ndeleteCommitLogFilesInterval=0\ndeleteFileBatchMax=1000\ntieredStoreGroupCommitTimeout=2000\n'
  local apache="messageStorePlugIn=org.apache.rocketmq.tieredstore.TieredMessageStore
tieredBackendServiceProvider=org.apache.rocketmq.tieredstore.provider.PosixFileSegment
tieredStoreFilePath=$WORK/apache-tier
cleanResourceInterval=500
deleteCommitLogFilesInterval=0
deleteFileBatchMax=1000"
  mapfile -t command <"$WORK/minio/command"
  "${command[@]}" >"$WORK/minio/log" 2>&1 &
  minio=$!
  read -r proxy_port _ < <(free_ports)
  python3 -B "$HERE/tiering/delay.py" "$proxy_port" "$MINIO_PORT" 30 &
  proxy=$!
  with_broker ours plain "$ours" send_cost none \
    && with_broker ours directory "${ours}tieredStoreUrl=file://$WORK/tier-1" send_cost directory \
    && with_broker ours s3 "$ours$(s3_settings)"$'\ntieredStoreUrl=s3://history/cost' send_cost MinIO \
    && with_broker ours directory "${ours}tieredStoreUrl=file://$WORK/tier-2" replay_directory \
    && with_broker ours s3 "$ours$(s3_settings)" replay_s3 \
    && with_broker ours distant "$ours$(MINIO_PORT=$proxy_port s3_settings)"$'\ntieredStoreUrl=s3://history/distant' replay_distant \
    && with_broker apache apache "$apache" replay_apache || code=$?
  kill "$minio" "$proxy"
  return "$code"
}
