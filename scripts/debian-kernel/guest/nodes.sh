# shellcheck shell=bash
# The checks of three secured nodes on loopback addresses. Sourced by main.

NODES=(127.0.0.1 127.0.0.2 127.0.0.3)
declare -A UNIT_OF=([127.0.0.1]=uringmq@node [127.0.0.2]=uringmq@node2 [127.0.0.3]=uringmq@node3)
PEERS=$(IFS=, && echo "${NODES[*]}")
SECURITY=/etc/uringmq/security

# The steps of docs/deploy/security.md.
create_security_directory() {
  uringmq admin secure --dir "$SECURITY" --hosts "$PEERS" >/dev/null
  chgrp uringmq "$SECURITY"/{.,security.conf,ca.pem,node.pem,node.key}
  chmod g+rX "$SECURITY"/{.,security.conf,ca.pem,node.pem,node.key}
}

# configure_node HOST: a further instance gets the drop-in of uringmq@node, with its own directory and environment file.
configure_node() {
  local instance=${UNIT_OF[$1]#*@}
  local drop_ins=/etc/systemd/system/uringmq@$instance.service.d
  echo "NODE_FLAGS=--peers $PEERS --address $1 --security $SECURITY" >"/etc/uringmq/$instance.env"
  if [ "$instance" = node ]; then return; fi
  mkdir "$drop_ins"
  sed "s|/node.env|/$instance.env|; s|/var/lib/uringmq/store|/var/lib/uringmq/$instance|" \
    /lib/systemd/system/uringmq@node.service.d/command.conf >"$drop_ins/command.conf"
}

# Succeeds if the group has a master and all replicas are in sync. Sets MASTER and EPOCH.
group_is_whole() {
  local replicas
  replicas=$(admin getSyncStateSet -a "${NODES[0]}:9877" -b broker-a --json) || return
  equals "${#NODES[@]}" "$(jq 'map(select(.inSync and .alive)) | length' <<<"$replicas")" || return
  read -r MASTER EPOCH < <(jq -r '.[] | select(.master) | "\(.address | rtrimstr(":10911")) \(.masterEpoch)"' <<<"$replicas")
}

start_nodes() {
  local node
  create_security_directory
  for node in "${NODES[@]}"; do configure_node "$node"; done
  systemctl daemon-reload
  timeout "$WAIT_SECONDS" systemctl start "${UNIT_OF[@]}"
  # shellcheck disable=SC2034 # for `admin`
  ADMIN_OPTIONS=(-n "${PEERS//,/;}" --tls-ca "$SECURITY/ca.pem" --credentials "$SECURITY/tools.yml")
  eventually group_is_whole
}

refuses_anonymous_client() { eventually anonymous_send_is_refused; }

anonymous_send_is_refused() { [[ $(uringmq admin produce --tls-ca "$SECURITY/ca.pem" -t HardStop anonymous 2>&1) == *'username cannot be null'* ]]; }

kill_master() {
  eventually group_is_whole
  local killed=$MASTER epoch=$EPOCH
  kill_and_await_restart "${UNIT_OF[$killed]}"
  eventually is_whole_after_epoch "$epoch"
  echo "killed $killed in epoch $epoch; $MASTER is master in epoch $EPOCH"
}

is_whole_after_epoch() { group_is_whole && ((EPOCH > $1)); }

group_survives_kill() {
  interrupt_sends "$1" kill_master
  has_messages "$1" "$LAST_ACKNOWLEDGED"
  accepts_message "$1"
}
