//! The keys of the gRPC gateway. Those that do not begin with `grpc` have the names and defaults of Apache's proxy.
use uringmq_config::listed_config;

listed_config! {
    GrpcConfig own {}

    ["gRPC"]
    /// The port for the 5.x clients. -1: none, and 0 takes a free port. In `standalone` the default is 8081, and a port
    /// in use only warns.
    "grpcPort" => grpc_port: i32 = -1, Restart, -1..=65_535;
    /// The gateway's threads. 0: one for every two cores within the CPU quota, and at most 16.
    "grpcThreads" => grpc_threads: usize = 0, Restart, 0..=1024;
    /// Leave a gRPC client's namespace out of the names of its topics and groups, as Apache's proxy does. Clients of
    /// all namespaces then share their messages.
    "grpcIgnoreNamespace" => ignores_namespaces: bool = false, Restart;
    /// A gRPC producer may send only messages of the topic's `message.type`.
    "enableTopicMessageTypeCheck" => checks_message_type: bool = true, Restart;
    /// The invisible time of a push consumer's messages, in ms. The gateway renews it while the consumer lives.
    "defaultInvisibleTimeMills" => renewed_invisible_ms: i64 = 60_000, Restart, 3000..=43_200_000;
    /// How long the gateway keeps renewing one message's invisible time, in ms.
    "renewMaxTimeMillis" => renew_max_ms: i64 = 10_800_000, Restart, 0..=259_200_000;
    /// The minimum invisible time that a simple consumer may ask for, in ms.
    "minInvisibleTimeMillsForRecv" => invisible_min_ms: i64 = 10_000, Restart, 0..=43_200_000;
}
