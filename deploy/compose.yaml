# NameServer and broker as two containers on the host's network. They have no users, so they listen only on the host's 127.0.0.1.
#   docker build -f deploy/Dockerfile -t uringmq .  &&  docker compose -f deploy/compose.yaml up -d
# It needs no privileges, and runs on epoll where Docker forbids io_uring. compose.io_uring.yaml allows it.
# It has one replica. To serve other hosts, give both .conf files users or a bindAddress. compose.node.yaml is replicated and secured.
x-server: &server
  image: uringmq
  network_mode: host
  restart: unless-stopped
  stop_grace_period: 2m
  security_opt:
    - no-new-privileges:true
  cap_drop: [ALL]

services:
  namesrv:
    <<: *server
    command: [namesrv, -c, /etc/uringmq/namesrv.conf]
    environment:
      URINGMQ_METRICS_EXPORTER_TYPE: PROM
      URINGMQ_METRICS_PROM_EXPORTER_PORT: "${NAMESRV_HTTP_PORT:-5558}"
    healthcheck:
      test: [CMD, curl, -sS, --fail-with-body, --noproxy, "*", "http://127.0.0.1:${NAMESRV_HTTP_PORT:-5558}/readyz"]
    volumes:
      - namesrv:/var/lib/uringmq
      - ./namesrv.conf:/etc/uringmq/namesrv.conf:ro

  broker:
    <<: *server
    command: [broker, -c, /etc/uringmq/broker.conf]
    environment:
      URINGMQ_GRPC_PORT: "${GRPC_PORT:-8081}"
      URINGMQ_METRICS_EXPORTER_TYPE: PROM
    healthcheck:
      test: [CMD, curl, -sS, --fail-with-body, --noproxy, "*", "http://127.0.0.1:5557/readyz"]
    depends_on: [namesrv]
    volumes:
      - broker:/var/lib/uringmq
      - ./broker.conf:/etc/uringmq/broker.conf:ro

volumes:
  namesrv:
  broker:
