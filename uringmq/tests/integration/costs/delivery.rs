//! What deliveries, retries and checks cost.
