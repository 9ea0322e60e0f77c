//! The tables of lite topics: who subscribes to which ([`registry`]), and which of them a pop checks for messages
//! ([`agenda`]). The service is in `broker/src/delivery/lite`.
pub mod agenda;
pub mod registry;
