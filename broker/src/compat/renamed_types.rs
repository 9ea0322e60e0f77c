//! Keeps the released names of types that were renamed, for programs outside this workspace.

pub(crate) mod in_base_quiet {
    #[doc(hidden)]
    #[deprecated(note = "use `SharedLogLimiter`")]
    pub type Quiet = crate::base::quiet::SharedLogLimiter;
}

pub(crate) mod in_control_making {
    #[doc(hidden)]
    #[deprecated(note = "use `PendingCreations`")]
    pub type Making = crate::control::making::PendingCreations;
}

pub(crate) mod in_delivery_pop_take {
    #[doc(hidden)]
    #[deprecated(note = "use `PopAttempt`")]
    pub type Ask = crate::delivery::pop::take::PopAttempt;
}

pub(crate) mod in_delivery_timer_put {
    #[doc(hidden)]
    #[deprecated(note = "use `TimerProperties`")]
    pub type Wish<'a> = crate::delivery::timer::put::TimerProperties<'a>;

    // A re-export, because variants cannot be imported through a type alias.
    #[doc(hidden)]
    #[deprecated(note = "use `TimerDecision`")]
    pub use crate::delivery::timer::put::TimerDecision as Fate;
}

pub(crate) mod in_handlers_stats {
    #[doc(hidden)]
    #[deprecated(note = "use `AdminState`")]
    pub type Figures = crate::handlers::stats::AdminState;
}

pub(crate) mod in_metadata_clients {
    #[doc(hidden)]
    #[deprecated(note = "use `HeartbeatOutcome`")]
    pub type Heard = crate::metadata::clients::HeartbeatOutcome;
}

pub(crate) mod in_metadata_mappings {
    #[doc(hidden)]
    #[deprecated(note = "use `PhysicalQueue`")]
    pub type Place = crate::metadata::mappings::PhysicalQueue;
}

pub(crate) mod in_config {
    // A re-export, because variants cannot be imported through a type alias.
    #[doc(hidden)]
    #[deprecated(note = "use `ValueSource`")]
    pub use crate::config::ValueSource as Place;
}

pub(crate) mod in_replication_agree {
    #[doc(hidden)]
    #[deprecated(note = "use `MasterLogClient`")]
    pub type Asked<'a> = crate::replication::agree::MasterLogClient<'a>;
}

pub(crate) mod in_replication_controller {
    #[doc(hidden)]
    #[deprecated(note = "use `HeartbeatOffsets`")]
    pub type Told = crate::replication::controller::HeartbeatOffsets;

    #[doc(hidden)]
    #[deprecated(note = "use `BrokerEndpoint`")]
    pub type Who = crate::replication::controller::BrokerEndpoint;

    // A re-export, because a type alias cannot construct a tuple struct.
    #[doc(hidden)]
    #[deprecated(note = "use `HeartbeatSockets`")]
    pub use crate::replication::controller::HeartbeatSockets as Kept;
}

pub(crate) mod in_replication_sync_set {
    #[doc(hidden)]
    #[deprecated(note = "use `ControllerModeState`")]
    pub type Switch = crate::replication::sync_set::ControllerModeState;
}

pub(crate) mod in_server {
    pub mod guest {
        pub use crate::server::embedded::*;

        #[doc(hidden)]
        #[deprecated(note = "use `server::embedded::EmbeddedService`")]
        pub type Guest = EmbeddedService;
    }
}

pub(crate) mod in_server_startup {
    #[doc(hidden)]
    #[deprecated(note = "use `EmbeddedServer`")]
    pub type Beside = crate::server::startup::EmbeddedServer;
}

pub(crate) mod in_shard_appends {
    #[doc(hidden)]
    #[deprecated(note = "use `WriterProperties`")]
    pub type Late = crate::shard::appends::WriterProperties;
}

pub(crate) mod in_shard_dispatch {
    #[doc(hidden)]
    #[deprecated(note = "use `LiteStartOffsets`")]
    pub type Lives = crate::shard::dispatch::LiteStartOffsets;
}

pub(crate) mod in_shard_pulls {
    #[doc(hidden)]
    #[deprecated(note = "use `ScanResult`")]
    pub type Look = crate::shard::pulls::ScanResult;
}
