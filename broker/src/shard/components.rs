//! State that higher layers keep on a shard. The shard stores it without naming its types, so it imports none of those layers.
use std::any::{Any, TypeId, type_name};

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

    /// Finds a component that has no [`Slot`], which as a released enum cannot grow.
    fn private(&self, _: TypeId) -> Option<&dyn Any> {
        None
    }
}

/// Filled once, at startup.
pub struct Components(pub(crate) Box<dyn ComponentSet>);

impl super::Shard {
    /// A component of this shard. Panics if the shard lacks that role.
    pub fn get<T: Component>(&self) -> &T {
        self.try_get().unwrap_or_else(|| panic!("shard {} has no {}", self.id, type_name::<T>()))
    }

    /// A component without a slot.
    pub(crate) fn private<T: Any>(&self) -> &T {
        let found = self.components.0.private(TypeId::of::<T>()).and_then(<dyn Any>::downcast_ref);
        found.unwrap_or_else(|| panic!("shard {} has no {}", self.id, type_name::<T>()))
    }

    /// A component that only some shards have.
    pub fn try_get<T: Component>(&self) -> Option<&T> {
        self.components.0.slot(T::SLOT)?.downcast_ref()
    }
}
