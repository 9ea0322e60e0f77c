//! Results without their type. The code that carries one between threads is large, and this way it is compiled once
//! instead of once for each type.
use std::any::Any;

pub(crate) struct Erased(Box<dyn Any + Send>);

impl Erased {
    pub(crate) fn new(value: impl Any + Send) -> Self {
        Erased(Box::new(value))
    }

    /// Returns the value. `T` must be the type that [`Erased::new`] was given.
    pub(crate) fn restore<T: Any>(self) -> T {
        *self.0.downcast().expect("a result keeps its type")
    }
}
