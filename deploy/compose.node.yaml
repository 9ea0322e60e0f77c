# One secured node of a group of three. Run it on each host; docs/deploy/platforms.md has the commands.
# It uses the host's network, and listens only on ADDRESS.
name: uringmq-node

services:
  node:
    image: uringmq
    command: >-
      node --dir /var/lib/uringmq/store --security /run/secrets
      --peers ${PEERS:?name the three hosts} --address ${ADDRESS:?name this host} ${NODE_FLAGS:-}
    network_mode: host
    restart: unless-stopped
    stop_grace_period: 2m
    read_only: true
    cap_drop: [ALL]
    security_opt:
      - no-new-privileges:true
      # These two lines allow io_uring, for full speed.
      # - seccomp=./seccomp.json
    # ulimits: {memlock: -1, nofile: 655350}
    volumes:
      - data:/var/lib/uringmq
      # The whole directory, because the mount of a single file keeps showing the old one after it is replaced.
      # Owners and modes stay, so the image's group, 10911, must be able to read the directory and the node's four files.
      - {type: bind, source: /etc/uringmq/security, target: /run/secrets, read_only: true, bind: {create_host_path: false}}
    healthcheck:
      test: [CMD, curl, -sS, --fail-with-body, --noproxy, "*", "http://${ADDRESS}:5557/readyz"]
      interval: 5s
      start_period: 2m

volumes:
  data:
