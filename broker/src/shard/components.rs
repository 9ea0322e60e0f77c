//! State that higher layers keep on a shard. The shard stores it without naming its types, so it imports none of those layers.
use std::any::{Any, type_name};

/// The place of one component.
#[derive(Clone, Copy, Debug)]
pub enum Slot {
    /// The writer shard only.
    Writer,
    /// Shard 0 only.
    Control,
    Access,
    LiteSends,
    Escape,
    Delay,
    HalfMessages,
    Timers,
    Pop,
    Lite,
    /// The replication shard only.
    Replication,
    /// Controller mode only.
    Replicas,
    History,
    Figures,
}

/// A type that has a slot of its own.
pub trait Component: Any {
    const SLOT: Slot;
}

/// Holds a shard's components. `server` implements it.
pub(crate) trait ComponentSet: Any {
    /// Returns `None` for a role that the shard does not have.
    fn slot(&self, slot: Slot) -> Option<&dyn Any>;
}

/// Filled once, at startup.
pub struct Components(pub(crate) Box<dyn ComponentSet>);

impl super::Shard {
    /// A component of this shard. Panics if the shard lacks that role.
    pub fn get<T: Component>(&self) -> &T {
        self.try_get().unwrap_or_else(|| panic!("shard {} has no {}", self.id, type_name::<T>()))
    }

    /// A component that only some shards have.
    pub fn try_get<T: Component>(&self) -> Option<&T> {
        self.components.0.slot(T::SLOT)?.downcast_ref()
    }
}
