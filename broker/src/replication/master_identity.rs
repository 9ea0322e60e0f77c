//! Decides whether the broker at the master's address belongs to this slave's group.
