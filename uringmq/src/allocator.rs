//! The global allocator, and how soon it returns freed memory to the kernel.
use std::ffi::{c_int, c_long};
use uringmq_broker_rules::config::BrokerConfig;
use uringmq_store::io::blocks::WithBlocks;

#[global_allocator]
static ALLOCATOR: WithBlocks<mimalloc::MiMalloc> = WithBlocks(mimalloc::MiMalloc);

/// `mi_option_purge_delay`, which the crate's bindings lack: how long freed pages stay resident, in ms.
const PURGE_DELAY: c_int = 15;
const SHORT_DELAY_MS: c_long = 10;

unsafe extern "C" {
    fn mi_option_set(option: c_int, value: c_long);
}

/// With tiered storage, makes the allocator return freed pages soon. By default it keeps them for a second, during
/// which uploads free about 100 MiB. Call this before other threads start.
pub(crate) fn tune_for(config: &BrokerConfig) {
    if config.get("tieredStoreUrl", 1).is_some_and(|url| !url.is_empty()) {
        // SAFETY: the call stores a number in mimalloc's table of options, which has this index.
        unsafe { mi_option_set(PURGE_DELAY, SHORT_DELAY_MS) };
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use uringmq_broker_rules::config::Machine;

    unsafe extern "C" {
        fn mi_option_get(option: c_int) -> c_long;
    }

    /// An upgrade of mimalloc could change the option's index. Checking its default of 1000 ms would detect that.
    #[test]
    fn only_a_tier_shortens_the_purge_delay() {
        for (text, expected_ms) in [("", 1000), ("tieredStoreUrl=file:///tier", SHORT_DELAY_MS)] {
            tune_for(&BrokerConfig::from_text(None, text, None, &Machine::this()).unwrap().0);
            // SAFETY: the call reads a number from mimalloc's table of options.
            assert_eq!(unsafe { mi_option_get(PURGE_DELAY) }, expected_ms);
        }
    }
}
