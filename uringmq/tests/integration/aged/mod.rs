//! An old store costs no more than a new one. These tests count bytes, rows and requests, never time.
mod deleted_names;
mod queues;
mod routes;
mod subscriptions;
