//! An old store costs no more than a new one. These tests count bytes, rows and requests, never time.
mod deleted_names;
mod deletions;
mod deliveries;
mod pop_offsets;
mod queues;
mod restores;
mod routes;
mod subscriptions;
