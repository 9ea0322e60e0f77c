# Allows io_uring, for full speed. Use it on top of compose.yaml:
#   docker compose -f deploy/compose.yaml -f deploy/compose.io_uring.yaml up -d
x-io-uring: &io-uring
  environment:
    URINGMQ_IO_BACKEND: io_uring
  security_opt:
    - seccomp=./seccomp.json
  ulimits:
    memlock: -1
    nofile: 655350

services:
  namesrv: *io-uring
  broker: *io-uring
