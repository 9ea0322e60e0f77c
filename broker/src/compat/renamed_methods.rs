//! Keeps the released names of methods that were renamed, for programs outside this workspace.
use crate::base::error::BrokerError;
use crate::base::stop_signal::StopHandle;
use crate::config::BrokerConfig;
use crate::delivery::timer::acting::Recalls;
use crate::delivery::timer::put::{TimerDecision, TimerProperties};
use crate::metadata::clients::{Beat, Clients, HeartbeatOutcome};
use crate::metadata::filters::Filters;
use crate::metadata::groups::Groups;
use crate::metadata::snapshot::FilterTable;
use crate::metadata::topics::Topics;
use crate::replication::Replication;
use crate::shard::Shard;
use std::rc::Rc;
use uringmq_proto::body::heartbeat::ConsumerData;
use uringmq_proto::record::Record;

impl Clients {
    #[doc(hidden)]
    #[deprecated(note = "use `register_consumer`")]
    pub fn hear_consumer(&mut self, beat: &Beat<'_>, data: &ConsumerData, now_ms: i64) -> HeartbeatOutcome {
        self.register_consumer(beat, data, now_ms)
    }

    #[doc(hidden)]
    #[deprecated(note = "use `register_producer`")]
    pub fn hear_producer(&mut self, beat: &Beat<'_>, group: &str, now_ms: i64) {
        self.register_producer(beat, group, now_ms);
    }
}

impl Filters {
    #[doc(hidden)]
    #[deprecated(note = "use `update_from_heartbeat`")]
    pub fn hear(&mut self, said: &ConsumerData, now_ms: i64) -> bool {
        self.update_from_heartbeat(said, now_ms)
    }

    #[doc(hidden)]
    #[deprecated(note = "use `unpublished_table`")]
    pub fn to_show(&self) -> Option<(FilterTable, u64)> {
        self.unpublished_table()
    }
}

impl Groups {
    #[doc(hidden)]
    #[deprecated(note = "use `enable_light_queues`")]
    pub fn show_lights(&mut self) {
        self.enable_light_queues();
    }
}

impl Recalls {
    #[doc(hidden)]
    #[deprecated(note = "use `is_recalled`")]
    pub fn take_back(&self, record: &Record<'_>) -> bool {
        self.is_recalled(record)
    }
}

impl Replication {
    #[doc(hidden)]
    #[deprecated(note = "use `wake_senders`")]
    pub fn ring(&self) {
        self.wake_senders();
    }
}

impl Shard {
    #[doc(hidden)]
    #[deprecated(note = "use `is_slave`")]
    pub fn follows(&self) -> bool {
        self.is_slave()
    }

    #[doc(hidden)]
    #[deprecated(note = "use `barrier`")]
    pub async fn taken_by_all(self: &Rc<Self>) {
        self.barrier().await;
    }
}

impl StopHandle {
    #[doc(hidden)]
    #[deprecated(note = "use `request_restart`")]
    pub fn request_again(&self) {
        self.request_restart();
    }

    #[doc(hidden)]
    #[deprecated(note = "use `should_restart`")]
    pub fn again(&self) -> bool {
        self.should_restart()
    }
}

impl TimerProperties<'_> {
    #[doc(hidden)]
    #[deprecated(note = "use `decide`")]
    pub fn fate(&self, config: &BrokerConfig, now_ms: i64) -> Result<TimerDecision, BrokerError> {
        self.decide(config, now_ms)
    }
}

impl Topics {
    #[doc(hidden)]
    #[deprecated(note = "use `enable_light_queues`")]
    pub fn show_lights(&mut self) {
        self.enable_light_queues();
    }

    #[doc(hidden)]
    #[deprecated(note = "use `create_light_queue`")]
    pub fn make_light(&mut self, name: &str, max: usize) -> bool {
        self.create_light_queue(name, max)
    }
}
