//! What the operator's tools do: `cluster` talks to a running cluster, for `uringmq admin` (`uringmq_cli`) and the web
//! console. `store` is `uringmq store`, which works on a store that no broker has open.
pub mod calls;
pub mod cluster;
pub mod json;
mod line;
pub mod store;
pub mod time;
