//! No cost grows faster than its job. These tests count bytes, requests or memory, and never time.
mod bench;
mod delivery;
mod tables;
mod tools;
