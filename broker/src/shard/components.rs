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

const SLOTS: usize = Slot::Figures as usize + 1;

/// A type that has a slot of its own.
pub trait Component: Any {
    const SLOT: Slot;
}

/// Filled once, at startup.
#[derive(Default)]
pub struct Components([Option<Box<dyn Any>>; SLOTS]);

impl Components {
    /// Adds a component; `None` for a role that this shard does not have.
    pub fn with<T: Component>(mut self, component: Option<T>) -> Self {
        self.0[T::SLOT as usize] = component.map(|component| Box::new(component) as Box<dyn Any>);
        self
    }

    /// Adds a component that every shard has.
    pub fn with_default<T: Component + Default>(self) -> Self {
        self.with(Some(T::default()))
    }
}

impl super::Shard {
    /// A component of this shard. Panics if the shard lacks that role.
    pub fn get<T: Component>(&self) -> &T {
        self.try_get().unwrap_or_else(|| panic!("shard {} has no {}", self.id, type_name::<T>()))
    }

    /// A component that only some shards have.
    pub fn try_get<T: Component>(&self) -> Option<&T> {
        self.components.0[T::SLOT as usize].as_ref()?.downcast_ref()
    }
}
