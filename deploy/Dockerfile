# The one binary in a small image. From the repository's root:  docker build --build-arg URINGMQ_COMMIT=$(git rev-parse HEAD) -f deploy/Dockerfile -t uringmq .
# It needs no privileges. It runs on epoll unless a seccomp profile allows io_uring: see docs/deploy/platforms.md.
FROM rust:1.100-bookworm AS build
WORKDIR /src
COPY . .
# For `uringmq --version`: the git history is not sent to the build.
ARG URINGMQ_COMMIT
RUN cargo build --profile dist --locked -p uringmq

FROM debian:bookworm-slim
# The certificates are for tiered storage over HTTPS, and curl is for health checks.
RUN apt-get update && apt-get install -y --no-install-recommends ca-certificates curl && rm -rf /var/lib/apt/lists/*
RUN groupadd --system --gid 10911 uringmq \
    && useradd --system --uid 10911 --gid uringmq --no-create-home --home-dir /var/lib/uringmq uringmq \
    && install -d -o uringmq -g uringmq /var/lib/uringmq
COPY --from=build /src/target/dist/uringmq /usr/local/bin/uringmq
COPY deploy/broker.conf /etc/uringmq/broker.conf
COPY deploy/namesrv.conf /etc/uringmq/namesrv.conf
# Without these keys the servers and the console are on the container's loopback, which a published port does not reach.
# So until there are users, publish only on 127.0.0.1, and do not use these two files on the host's network.
# They are not variables, which would override a mounted file and a node's --address.
RUN echo bindAddress=0.0.0.0 >>/etc/uringmq/namesrv.conf
RUN echo bindAddress=0.0.0.0 >>/etc/uringmq/broker.conf
RUN echo metricsExporterType=PROM >>/etc/uringmq/broker.conf
USER uringmq
WORKDIR /var/lib/uringmq
# A volume keeps the store when the container is replaced.
VOLUME /var/lib/uringmq
EXPOSE 9876 10909 10911 8081 5557
STOPSIGNAL SIGTERM
ENTRYPOINT ["uringmq"]
CMD ["standalone", "-c", "/etc/uringmq/broker.conf"]
