pub use uringmq_base::wake::Event;
