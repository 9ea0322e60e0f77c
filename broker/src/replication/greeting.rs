//! An exchange before the HA protocol, by which a slave learns whose HA port it has reached (UringMQ only).
