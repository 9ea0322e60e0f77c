//! The state that the layers above `shard/` keep on each shard.
use crate::access::Access;
use crate::control::Control;
use crate::control::confirm::Replicated;
use crate::delivery::delay::Delay;
use crate::delivery::delivered::Delivered;
use crate::delivery::escape::Escape;
use crate::delivery::lite::Lite;
use crate::delivery::pop::Pop;
use crate::delivery::timer::Timers;
use crate::delivery::transaction::HalfMessages;
use crate::handlers::forwarding::Forwarding;
use crate::handlers::stats::AdminState;
use crate::replication::Replication;
use crate::replication::election::controller::Replicas;
use crate::replication::repair::healing::Healing;
use crate::replication::repair::whole_log::WholeLog;
use crate::replication::state::state_log::StateLog;
use crate::replication::state::state_log::id_watch::IdWatch;
use crate::shard::components::{ComponentSet, Components, Slot};
use crate::writer::Writer;
use std::any::Any;

/// A shard's components, which `Shard::get` finds.
struct ShardState {
    access: Access,
    delivered: Delivered,
    state_log: StateLog,
    id_watch: IdWatch,
    replicated: Replicated,
    healing: Healing,
    whole_log: WholeLog,
    forwarding: Forwarding,
    writer: Option<Writer>,
    control: Option<Control>,
    escape: Escape,
    delay: Delay,
    half_messages: HalfMessages,
    timer: Timers,
    pop: Pop,
    lite: Lite,
    replication: Option<Replication>,
    replicas: Option<Replicas>,
    figures: AdminState,
}

/// The components that only some shards have.
pub(super) struct Roles {
    pub writer: Option<Writer>,
    pub control: Option<Control>,
    pub replication: Option<Replication>,
    pub replicas: Option<Replicas>,
}

pub(super) fn components(roles: Roles, access: Access, forwarding: Forwarding) -> Components {
    Components(Box::new(ShardState {
        access,
        delivered: Delivered::default(),
        state_log: StateLog::default(),
        id_watch: IdWatch::default(),
        replicated: Replicated::default(),
        healing: Healing::default(),
        whole_log: WholeLog::default(),
        forwarding,
        writer: roles.writer,
        control: roles.control,
        escape: Escape::default(),
        delay: Delay::default(),
        half_messages: HalfMessages::default(),
        timer: Timers::default(),
        pop: Pop::default(),
        lite: Lite::default(),
        replication: roles.replication,
        replicas: roles.replicas,
        figures: AdminState::default(),
    }))
}

impl ComponentSet for ShardState {
    fn slot(&self, slot: Slot) -> Option<&dyn Any> {
        Some(match slot {
            Slot::Access => &self.access,
            Slot::Writer => self.writer.as_ref()?,
            Slot::Control => self.control.as_ref()?,
            Slot::Escape => &self.escape,
            Slot::Delay => &self.delay,
            Slot::HalfMessages => &self.half_messages,
            Slot::Timers => &self.timer,
            Slot::Pop => &self.pop,
            Slot::Lite => &self.lite,
            Slot::Replication => self.replication.as_ref()?,
            Slot::Replicas => self.replicas.as_ref()?,
            Slot::Figures => &self.figures,
            Slot::LiteSends => &self.lite.sends,
            Slot::History => &self.figures.history,
            Slot::Forwarding => &self.forwarding,
            Slot::Delivered => &self.delivered,
            Slot::StateLog => &self.state_log,
            Slot::Replicated => &self.replicated,
            Slot::Healing => &self.healing,
            Slot::WholeLog => &self.whole_log,
            Slot::IdWatch => &self.id_watch,
        })
    }
}
