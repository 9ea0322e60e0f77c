//! Keeps the released names of free functions that were renamed, for programs outside this workspace.

pub(crate) mod in_base_stop_signal {
    #[doc(hidden)]
    #[deprecated(note = "use `can_ignore_panic`")]
    pub fn is_leftover() -> bool {
        crate::base::stop_signal::can_ignore_panic()
    }
}

pub(crate) mod in_control {
    use crate::base::error::BrokerError;
    use crate::shard::Shard;

    #[doc(hidden)]
    #[deprecated(note = "use `create_light_queues`")]
    pub fn make_lights<'a>(shard: &Shard, names: impl Iterator<Item = &'a str>) -> Result<(), BrokerError> {
        crate::control::create_light_queues(shard, names)
    }
}

pub(crate) mod in_control_making {
    use crate::base::error::BrokerError;
    use crate::control::Change;
    use crate::control::making::Deleting;
    use crate::shard::Shard;
    use std::rc::Rc;
    use std::sync::Arc;
    use uringmq_proto::types::PhyOffset;

    #[doc(hidden)]
    #[deprecated(note = "use `finish_deletion`")]
    pub async fn bury(
        shard: &Rc<Shard>,
        deleting: Deleting,
        gone: &[Arc<str>],
        change: Option<Change>,
        deleted_at: impl Fn(&str) -> Option<PhyOffset>,
    ) -> Result<(), BrokerError> {
        crate::control::making::finish_deletion(shard, deleting, gone, change, deleted_at).await
    }
}

pub(crate) mod in_delivery_escape {
    use crate::shard::Shard;

    #[doc(hidden)]
    #[deprecated(note = "use `is_master_or_acting`")]
    pub fn on_duty(shard: &Shard) -> bool {
        crate::delivery::escape::is_master_or_acting(shard)
    }
}

pub(crate) mod in_delivery_pop_park {
    use crate::shard::Shard;
    use uringmq_proto::types::{QueueKey, TopicId};

    #[doc(hidden)]
    #[deprecated(note = "use `notify_queue_changed`")]
    pub fn ring_pollers(shard: &Shard, key: QueueKey) {
        crate::delivery::pop::park::notify_queue_changed(shard, key);
    }

    #[doc(hidden)]
    #[deprecated(note = "use `wake_wait_lists`")]
    pub fn rung(shard: &Shard, topic: Option<TopicId>) {
        crate::delivery::pop::park::wake_wait_lists(shard, topic);
    }
}

pub(crate) mod in_replication_acting_hand_over {
    use crate::shard::Shard;

    #[doc(hidden)]
    #[deprecated(note = "use `stop_acting`")]
    pub async fn lay_down(shard: &Shard) {
        crate::replication::acting::hand_over::stop_acting(shard).await;
    }
}

pub(crate) mod in_replication_sync_set {
    use crate::shard::Shard;
    use std::rc::Rc;

    #[doc(hidden)]
    #[deprecated(note = "use `refresh_periodically`")]
    pub async fn tell(shard: Rc<Shard>) {
        crate::replication::sync_set::refresh_periodically(shard).await;
    }
}

pub(crate) mod in_shard_stages {
    use hdrhistogram::Histogram;

    #[doc(hidden)]
    #[deprecated(note = "use `format_percentiles`")]
    pub fn told(histogram: &Histogram<u32>) -> String {
        crate::shard::stages::format_percentiles(histogram)
    }
}
