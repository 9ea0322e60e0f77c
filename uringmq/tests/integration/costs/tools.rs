//! What `uringmq admin`, `uringmq store` and the console cost.
