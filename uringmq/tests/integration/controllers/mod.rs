//! Tests of controller processes: three controllers under kills, one controller with simulated brokers, and a
//! comparison with the responses of Apache's controller. `bench-harness/interop/run-controller` tests with Apache
//! brokers.
mod against_apache;
pub(crate) mod alone;
mod inside;
mod members;
mod pauses;
mod slow_connections;
mod three;
