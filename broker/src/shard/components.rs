//! State that higher layers keep on a shard. The shard stores it without naming its types, so it imports none of those
//! layers.
use std::any::{Any, type_name};

/// Identifies one component of a shard's state.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Slot {
    /// Present only on the writer shard.
    Writer,
    /// Present only on shard 0.
    Control,
    Access,
    LiteSends,
    Escape,
    Delay,
    HalfMessages,
    Timers,
    Pop,
    Lite,
    /// Present only on the replication shard.
    Replication,
    /// Present only in controller mode.
    Replicas,
    History,
    Figures,
    Forwarding,
    Delivered,
    StateLog,
    Replicated,
    Healing,
    WholeLog,
    IdWatch,
}

/// Per-shard state of a higher layer, which `Shard::get` finds by its `SLOT`.
pub(crate) trait Component: Any {
    const SLOT: Slot;
}

/// Holds a shard's components. `server` implements it.
pub(crate) trait ComponentSet {
    /// Returns the component in `slot`, or `None` if it exists only on other shards or in other modes.
    fn slot(&self, slot: Slot) -> Option<&dyn Any>;
}

/// A shard's components, created once at startup.
pub(crate) struct Components(pub(crate) Box<dyn ComponentSet>);

impl super::Shard {
    /// Returns this shard's component of type `T`. Panics if this shard does not have it.
    pub(crate) fn get<T: Component>(&self) -> &T {
        self.try_get().unwrap_or_else(|| panic!("shard {} has no {}", self.id, type_name::<T>()))
    }

    /// Returns a component, or `None` if this shard does not have it.
    pub(crate) fn try_get<T: Component>(&self) -> Option<&T> {
        self.components.0.slot(T::SLOT)?.downcast_ref()
    }
}
