pub use uringmq_base::wake::Progress;
