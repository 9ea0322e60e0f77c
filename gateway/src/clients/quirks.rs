//! The table of what the published clients do differently, for which the gateway makes up.
//!
//! Each row names the release whose source shows its entries. It applies to every release, so each remedy must also be
//! right for a client that has lost the defect.
use uringmq_proto::command::language_name;

/// The default limit of gRPC libraries for one received message.
const GRPC_DEFAULT_BYTES_MAX: usize = 4 << 20;

#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Quirks {
    /// Whether a push consumer that works in order repeats a failed message by the latest policy in its settings, while
    /// the rest of its batch waits. If not, it is allowed one attempt, and the gateway turns its dead letter into a
    /// retry. It then goes on with its batch, so it gets ordered messages one at a time.
    pub retries_in_order: bool,
    /// Whether the application can change the invisible time of a push consumer's message. The client reports a
    /// failure by the same call, so a time that is not the policy's pause counts as the application's.
    pub exposes_invisible_time: bool,
    /// Whether a push consumer divides its cache among its assignments, so that it can have extra ones.
    pub divides_cache: bool,
    /// The size above which a response makes the client abort the whole call, if the application cannot raise it.
    pub response_bytes_max: Option<usize>,
    /// The first release, as major and minor number, that takes a route with the types LITE and PRIORITY. Earlier ones
    /// throw on a type that they do not know.
    pub all_types_from: [u16; 2],
    /// Whether a producer needs and answers probes on its telemetry stream: it takes minutes to replace one that a
    /// proxy has cut.
    pub needs_keepalive: bool,
    /// Whether its start waits for settings that arrive after the route of its last topic, although it asks for them
    /// after that of its first.
    pub misses_early_settings: bool,
}

/// A client without a row, such as that for C++, which has a whole cache for each assignment.
const UNKNOWN: Quirks = Quirks {
    retries_in_order: true,
    exposes_invisible_time: false,
    divides_cache: false,
    response_bytes_max: None,
    all_types_from: [0, 0],
    needs_keepalive: false,
    misses_early_settings: false,
};

/// `rocketmq-client-java` 5.2.2.
const JAVA: Quirks = Quirks { divides_cache: true, all_types_from: [5, 2], ..UNKNOWN };

/// `rocketmq-clients/golang` 5.1.4. It starts on the next ordered message while a failed one waits for its retry.
const GO: Quirks = Quirks {
    retries_in_order: false,
    exposes_invisible_time: true,
    divides_cache: true,
    needs_keepalive: true,
    ..UNKNOWN
};

/// `rocketmq-python-client` 5.1.2. A push consumer reads only its first settings, and takes an exponential policy for
/// 17 attempts, 1 s apart.
const PYTHON: Quirks = Quirks { retries_in_order: false, divides_cache: true, ..UNKNOWN };

/// `rocketmq-client-nodejs` 1.0.8. It takes a list of pauses for one attempt, and the seconds of an exponential policy
/// for milliseconds.
const NODE_JS: Quirks = Quirks {
    retries_in_order: false,
    divides_cache: true,
    response_bytes_max: Some(GRPC_DEFAULT_BYTES_MAX),
    misses_early_settings: true,
    ..UNKNOWN
};

/// The C# client, by the source in its repository. No release is tested.
const DOTNET: Quirks =
    Quirks { response_bytes_max: Some(GRPC_DEFAULT_BYTES_MAX), all_types_from: [u16::MAX, 0], ..UNKNOWN };

impl Quirks {
    /// `language` is the code of the header `x-mq-language`.
    pub(crate) fn of(language: u8) -> &'static Quirks {
        match language_name(language) {
            "JAVA" => &JAVA,
            "GO" => &GO,
            "PYTHON" => &PYTHON,
            // The Node.js client calls itself HTTP in this header.
            "HTTP" | "NODE_JS" => &NODE_JS,
            "DOTNET" => &DOTNET,
            _ => &UNKNOWN,
        }
    }
}
