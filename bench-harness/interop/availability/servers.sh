# shellcheck shell=bash
# Writes a directory under WORK for each server, with the files `conf` and `command` (one argument a line). Server.java runs the command.

FILE_SIZES=(mappedFileSizeConsumeQueue=200000 maxHashSlotNum=10000 maxIndexNum=400000)

# apache_command DIR LIB CLASS ARGUMENT...: this directory is on the class path for its logging configuration.
apache_command() {
  printf '%s\n' "$HERE/apache/serve" "$1" "${JVM[@]:1}" -XX:MaxDirectMemorySize=1g \
    -cp "$HERE/availability:$2/*" "org.apache.rocketmq.$3" "${@:4}"
}

# configure ROLE DIR LINE...: appends the lines to the configuration, in which the last value of a key applies.
configure() {
  local program
  mkdir -p "$2"
  printf '%s\n' bindAddress=127.0.0.1 "${@:3}" >>"$2/conf"
  case $TARGET in
    ours) program=$(our_binary) && printf '%s\n' "$program" "$1" -c "$2/conf" ;;
    apache) program=$(apache_lib) && apache_command "$2" "$program" "$1.${1^}Startup" -c "$2/conf" ;;
  esac >"$2/command"
}

# configure_broker GROUP-INDEX NAMESRV_PORT CONTROLLER_PORT
configure_broker() {
  local dir=$WORK/$1 grpc_port port own=()
  read -r grpc_port port < <(free_ports) || return
  mkdir -p "$dir/store"
  BROKER_NAME=${1%-*} write_conf "$dir/conf" "$dir/store" "$2" "$port"
  # The controller assigns the roles, and all timeouts keep their defaults.
  sed -i -E '/^(brokerId|transaction|waitTime|grpcPort|metrics)/d' "$dir/conf"
  if [ "$TARGET" = ours ]; then own=("grpcPort=$grpc_port" metricsExporterType=PROM "metricsPromExporterPort=$((grpc_port + 1))"); fi
  configure broker "$dir" brokerIP2=127.0.0.1 "haListenPort=$((port + 1))" enableControllerMode=true "controllerAddr=127.0.0.1:$3" \
    allAckInSyncStateSet=true minInSyncReplicas=2 "${FILE_SIZES[@]}" \
    "${own[@]}" "${BROKER_SETTINGS[@]}" || return
  # Routing rules tell these brokers from each other, and from the clients, by their user ids.
  if [[ $1 == broker-c-* ]]; then
    local command
    command=$(<"$dir/command")
    printf '%s\n' setpriv --reuid="$port" --securebits=+no_setuid_fixup --{inh,ambient}-caps=+dac_override,+ipc_lock "$command" >"$dir/command"
  fi
}

# configure_proxy NAMESRV_PORT: Apache's proxy in cluster mode. It reads proxy.json; `conf` only gives its port to the driver.
configure_proxy() {
  local dir=$WORK/proxy lib grpc_port remoting_port
  lib=$(maven_lib apache-proxy-lib "$HERE/grpc/proxy-pom.xml") && read -r grpc_port remoting_port < <(free_ports) || return
  mkdir -p "$dir"
  echo "grpcPort=$grpc_port" >"$dir/conf"
  cat >"$dir/proxy.json" <<JSON
{"rocketMQClusterName": "$CLUSTER", "localServeAddr": "127.0.0.1", "grpcServerPort": $grpc_port, "remotingListenPort": $remoting_port}
JSON
  apache_command "$dir" "$lib" proxy.ProxyStartup -pm cluster -n "127.0.0.1:$1" -pc "$dir/proxy.json" >"$dir/command"
}

configure_servers() {
  local namesrv controller name own=()
  read -r namesrv controller < <(free_ports) || return
  # Apache's NameServer would keep connecting to its own port at the external address of this host.
  if [ "$TARGET" = apache ]; then own=(scanAvailableNameSrv=false); else own=("namesrvOutsidePort=$((namesrv + 1))"); fi
  configure namesrv "$WORK/namesrv" "listenPort=$namesrv" "${own[@]}" || return
  configure controller "$WORK/controller" "listenPort=$controller" "controllerStorePath=$WORK/controller/store" controllerDLegerGroup=group \
    "controllerDLegerPeers=n0-127.0.0.1:$controller" controllerDLegerSelfId=n0 "${CONTROLLER_SETTINGS[@]}" || return
  for name in broker-{a,b,c}-{0,1,2} broker-a-3; do configure_broker "$name" "$namesrv" "$controller" || return; done
  if [ "$TARGET" = apache ]; then configure_proxy "$namesrv"; fi
}

# The clients that run as processes, and two lone brokers that take turns on WORK/copy under Apache's NameServer.
configure_resends() {
  local dir=$WORK/clients line lib namesrv port make
  mkdir -p "$dir"
  (cd "$HERE/go" && go build -buildvcs=false -o "$dir/lines" ./lines) || return
  printf '%s\n' env HOME="$dir" "$dir/lines" >"$dir/go"
  for line in java-4:apache_lib_4 java-5:apache_lib; do
    lib=$("${line#*:}") || return
    printf '%s\n' "${JVM[@]}" -Duser.home="$dir" -cp "$HERE/availability:$WORK/classes:$lib/*" availability.LineClient >"$dir/${line%:*}"
  done
  read -r namesrv port < <(free_ports) || return
  TARGET=apache configure namesrv "$WORK/apache-namesrv" "listenPort=$namesrv" scanAvailableNameSrv=false || return
  for make in apache ours; do
    dir=$WORK/copy-$make
    mkdir -p "$dir"
    TARGET=$make write_conf "$dir/conf" "$WORK/copy" "$namesrv" "$port"
    sed -i /^metrics/d "$dir/conf"
    TARGET=$make configure broker "$dir" brokerIP2=127.0.0.1 "haListenPort=$((port + 1))" "${FILE_SIZES[@]}" || return
  done
}
