//! Keeps the released names of items that were renamed, for programs outside this workspace.

pub(crate) mod in_listener {
    #[doc(hidden)]
    #[deprecated(note = "use `ConnectionPermit`")]
    pub type Seat = crate::listener::ConnectionPermit;

    #[doc(hidden)]
    #[deprecated(note = "use `ConnectionBalancer`")]
    pub type Spread = crate::listener::ConnectionBalancer;
}

pub(crate) mod in_local {
    #[doc(hidden)]
    #[deprecated(note = "use `LocalConnector`")]
    pub type Entrance = crate::local::LocalConnector;
}
