# shellcheck shell=bash
# Starts Apache's NameServer and its proxy in local mode, which has the broker in the same process. Source target.sh first; its stop_target
# stops both.

# maven_lib NAME POM: prints the directory of the POM's jars, and fetches them if they are missing or the POM has changed.
maven_lib() {
  local lib=$CACHE/$1
  if ! cmp -s "$2" "$lib/pom.xml"; then
    { rm -rf "$lib" && mvn -q -B -f "$2" dependency:copy-dependencies -DoutputDirectory="$lib" && cp "$2" "$lib/pom.xml"; } >&2 || return 1
  fi
  echo "$lib"
}

# start_apache_proxy DIR JVM_OPTION...: the options are the proxy's. Sets NAMESRV, BROKER and GRPC (host:port), and PROXY_PID.
# The proxy has no setting for the address of its two ports, so they listen on all addresses.
start_apache_proxy() {
  local dir=$1 lib namesrv_port broker_port grpc_port remoting_port
  lib=$(maven_lib apache-proxy-lib "$HERE/grpc/proxy-pom.xml") || return 1
  read -r namesrv_port broker_port <<<"$(free_ports)"
  read -r grpc_port remoting_port <<<"$(free_ports)"
  # shellcheck disable=SC2034 # for the caller
  NAMESRV=127.0.0.1:$namesrv_port BROKER=127.0.0.1:$broker_port GRPC=127.0.0.1:$grpc_port
  mkdir -p "$dir/store" "$dir/home"
  write_conf "$dir/broker.conf" "$dir/store" "$namesrv_port" "$broker_port"
  printf 'listenPort=%s\nbindAddress=127.0.0.1\n' "$namesrv_port" >"$dir/namesrv.conf"
  cat >"$dir/proxy.json" <<JSON
{
  "rocketMQClusterName": "$CLUSTER",
  "namesrvAddr": "$NAMESRV",
  "localServeAddr": "127.0.0.1",
  "grpcServerPort": $grpc_port,
  "remotingListenPort": $remoting_port,
  "grpcShutdownTimeSeconds": 1
}
JSON
  export ROCKETMQ_HOME=$dir/home
  local namesrv_lib
  namesrv_lib=$(apache_lib) || return 1
  launch "$dir/namesrv.log" 'boot success' "$HERE/apache/serve" "$dir/home" -Xmx256m -XX:TieredStopAtLevel=1 -XX:+UseSerialGC -cp "$namesrv_lib/*" \
    org.apache.rocketmq.namesrv.NamesrvStartup -c "$dir/namesrv.conf" || return 1
  launch "$dir/proxy.log" 'startup successfully' "$HERE/apache/serve" "$dir/home" -XX:MaxDirectMemorySize=2g "${@:2}" -cp "$lib/*" \
    org.apache.rocketmq.proxy.ProxyStartup -pm local -n "$NAMESRV" -bc "$dir/broker.conf" -pc "$dir/proxy.json" || return 1
  # shellcheck disable=SC2034 # for the caller
  PROXY_PID=${TARGET_PIDS[-1]}
}
