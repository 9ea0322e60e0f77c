//! Divides `memoryLimitBytes` among its uses.
use super::BrokerConfig;
use uringmq_config::settings::listed::Fault;

pub(super) const CACHE_BYTES_DEFAULT: usize = 64 << 20;
const LIMIT_BYTES_MIN: usize = 32 << 20;
const LIMIT_BYTES_DEFAULT: usize = 1 << 30;
const BACKLOG_BYTES_MAX: usize = 2 << 30;
/// The target minimum for each shard's read cache. Sequential reads need a few cached blocks, however many shards
/// divide the cache.
const READ_SHARE_BYTES_MIN: usize = 4 << 20;
/// What a busy shard takes outside the budgets: its buffers, its tables and its part of the allocator's free pages.
const SHARD_BYTES: usize = 4 << 20;
/// The number of shards whose [`SHARD_BYTES`] are part of the program's own memory.
const INCLUDED_SHARDS: usize = 2;
/// By default, there is at most one shard for this much of the limit.
const LIMIT_BYTES_PER_SHARD: usize = 32 << 20;

/// The memory budgets in bytes. `shard_read_cache` is per shard; the others are for the whole process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MemoryPlan {
    pub limit: usize,
    pub tail_cache: usize,
    /// What the tail cache may take for a recent backlog while the host has it to spare. It comes on top of `limit`.
    pub backlog: usize,
    pub shard_read_cache: usize,
    /// The budget for partly received request frames.
    pub requests: usize,
    /// The budget for responses that are being built or sent.
    pub responses: usize,
    /// The budget for messages that wait for the disk or for slaves.
    pub sends: usize,
    /// The budget for in-progress requests other than sends and long polls.
    pub work: usize,
    /// The budget for long-polling pulls and pops.
    pub held: usize,
    /// The budget for the members of consumer groups. It is a part of what the others leave for the metadata tables.
    pub subscriptions: usize,
    /// The budget for the uploads and the cache of tiered storage.
    pub tier: usize,
}

impl BrokerConfig {
    /// The memory ceiling of a process that may use `available_bytes` in total.
    fn memory_limit(&self, available_bytes: u64) -> usize {
        let half = usize::try_from(available_bytes / 2).unwrap_or(usize::MAX);
        match self.memory_limit_bytes {
            0 => half.clamp(LIMIT_BYTES_MIN, LIMIT_BYTES_DEFAULT).max(self.large_cache_bytes().saturating_mul(2)),
            given => given,
        }
    }

    /// An eighth of `available_bytes`, as long as the whole stays within half of them. An operator who has chosen the
    /// ceiling or the size of the tail cache gets exactly that.
    fn backlog_bytes(&self, available_bytes: u64) -> usize {
        if self.memory_limit_bytes != 0 || self.tail_cache_bytes != CACHE_BYTES_DEFAULT {
            return 0;
        }
        let available = usize::try_from(available_bytes).unwrap_or(usize::MAX);
        let room = (available / 2).saturating_sub(self.memory_limit(available_bytes));
        (available / 8).min(room).min(BACKLOG_BYTES_MAX)
    }

    /// Like [`BrokerConfig::shard_count`], but a number that the operator did not choose also fits the memory ceiling.
    pub fn shards_within_memory(&self, cpus: usize, available_bytes: u64) -> usize {
        let shards = self.shard_count(cpus);
        if self.shards > 0 || !self.cpu_set.0.is_empty() {
            return shards;
        }
        shards.min(self.memory_limit(available_bytes) / LIMIT_BYTES_PER_SHARD).max(1)
    }

    /// Computes the memory budgets for a process that may use `available_bytes` in total.
    pub fn memory_plan(&self, available_bytes: u64, shards: usize) -> MemoryPlan {
        let limit = self.memory_limit(available_bytes);
        let unreserved = limit - self.extra_reserve_bytes(limit);
        // However many shards are configured, the budgets must stay large enough to work.
        let shards_bytes = shards.saturating_sub(INCLUDED_SHARDS) * SHARD_BYTES;
        let shared = unreserved - shards_bytes.min(unreserved.saturating_sub(self.large_cache_bytes()) / 4);
        let tier = if self.tier.is_on() { shared.saturating_sub(self.large_cache_bytes()) / 4 } else { 0 };
        let cut = |asked: usize| if asked > CACHE_BYTES_DEFAULT { asked } else { asked.min(shared / 8) };
        let (tail_cache, read_cache) = (cut(self.tail_cache_bytes), cut(self.read_cache_bytes));
        let least = READ_SHARE_BYTES_MIN.min(read_cache).min(shared / 4 / shards);
        let shard_read_cache = (read_cache / shards).max(least);
        // Divide the memory left after the caches into twelfths. The budgets below take nine; three remain for the
        // program, the metadata tables and connection state.
        let twelfth = shared.saturating_sub(tail_cache + tier).saturating_sub(shard_read_cache * shards) / 12;
        MemoryPlan {
            limit,
            tail_cache,
            backlog: self.backlog_bytes(available_bytes),
            shard_read_cache,
            requests: 2 * twelfth,
            responses: 3 * twelfth,
            sends: 2 * twelfth,
            work: twelfth,
            held: twelfth,
            subscriptions: limit.saturating_sub(self.large_cache_bytes()) / 8,
            tier,
        }
    }

    /// Returns the extra memory that is held back from the budgets when `limit` is below the default. Under load, the
    /// program, the key index, write buffers and the allocator's free pages take about 125 MiB whatever the limit is.
    /// The three twelfths that `memory_plan` leaves for them are too little under a small limit. The smallest limits
    /// get no extra reserve, because the budgets need all of their memory.
    fn extra_reserve_bytes(&self, limit: usize) -> usize {
        let spare = limit.saturating_sub(self.large_cache_bytes()).saturating_sub(2 * LIMIT_BYTES_MIN);
        (LIMIT_BYTES_DEFAULT.saturating_sub(limit) / 8).min(spare / 2)
    }

    /// The total size of the caches that are configured above their default. The memory plan never shrinks such caches.
    fn large_cache_bytes(&self) -> usize {
        let caches = [self.tail_cache_bytes, self.read_cache_bytes].into_iter();
        caches.filter(|bytes| *bytes > CACHE_BYTES_DEFAULT).fold(0, usize::saturating_add)
    }

    pub(super) fn check_memory(&self) -> Result<(), Fault> {
        let limit = self.memory_limit_bytes;
        let caches = self.large_cache_bytes();
        let why = match limit {
            0 => return Ok(()),
            1..LIMIT_BYTES_MIN => format!("must be 0 or at least {LIMIT_BYTES_MIN}"),
            _ if limit / 2 < caches => {
                format!("must be at least twice the {caches} of tailCacheBytes and readCacheBytes")
            }
            _ => return Ok(()),
        };
        Err(("memoryLimitBytes", why))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: usize = 1 << 20;

    fn config(limit: usize, tail: usize) -> BrokerConfig {
        let mut config = BrokerConfig::default();
        (config.memory_limit_bytes, config.tail_cache_bytes) = (limit * MIB, tail * MIB);
        config
    }

    #[test]
    fn the_default_is_half_of_a_small_machine_and_grows_with_large_caches() {
        let limit = |tail, machine: u64| config(0, tail).memory_plan(machine << 20, 1).limit / MIB;
        assert_eq!([limit(64, 24_000), limit(64, 512), limit(64, 16), limit(4096, 24_000)], [1024, 256, 32, 8192]);
    }

    #[test]
    fn only_the_defaults_on_a_large_machine_add_memory_for_a_backlog() {
        let backlog = |limit, tail, machine: u64| config(limit, tail).memory_plan(machine << 20, 1).backlog / MIB;
        assert_eq!([512, 2048, 2304, 8192, 64_000].map(|machine| backlog(0, 64, machine)), [0, 0, 128, 1024, 2048]);
        assert_eq!([backlog(1024, 64, 64_000), backlog(0, 1, 64_000), backlog(0, 128, 64_000)], [0; 3]);
    }

    #[test]
    fn the_shares_stay_below_the_ceiling() {
        let plan = config(256, 64).memory_plan(1 << 40, 2);
        let shares = [plan.tail_cache, plan.shard_read_cache, plan.requests, plan.responses, plan.sends, plan.held];
        assert_eq!(shares.map(|bytes| bytes / MIB), [20, 10, 20, 30, 20, 10]);
        for (limit, tail, shards) in [(32, 64, 1), (32, 64, 64), (256, 128, 1024), (1024, 64, 32)] {
            let p = config(limit, tail).memory_plan(1 << 40, shards);
            let all = p.tail_cache + p.shard_read_cache * shards + p.requests + p.responses + p.sends + p.work + p.held;
            assert!(p.work > 0 && all < p.limit, "{p:?}");
        }
    }

    #[test]
    fn shards_count_against_the_ceiling() {
        let shards = |limit| config(limit, 64).shards_within_memory(256, 1 << 40);
        assert_eq!([32, 256, 512, 0].map(shards), [1, 8, 16, 16]);
        let mut given = config(32, 64);
        given.shards = 24;
        assert_eq!(given.shards_within_memory(256, 1 << 40), 24);
        let p = config(256, 64).memory_plan(1 << 40, 8);
        let counted = p.tail_cache + p.shard_read_cache * 8 + p.requests + p.responses + p.sends + p.work + p.held;
        assert!(p.limit - counted >= 140 * MIB, "{p:?}");
    }

    #[test]
    fn a_ceiling_of_256_mib_or_more_leaves_room_for_uncounted_memory() {
        for limit in 256..2048 {
            let p = config(limit, 64).memory_plan(1 << 40, 1);
            let counted = p.tail_cache + p.shard_read_cache + p.requests + p.responses + p.sends + p.work + p.held;
            assert!(p.limit - counted >= 125 * MIB, "{p:?}");
        }
        assert_eq!(config(1024, 64).memory_plan(1 << 40, 1).sends / MIB, 149);
    }

    #[test]
    fn a_memory_limit_that_is_too_small_is_refused() {
        assert!(config(31, 64).check_memory().unwrap_err().1.contains("33554432"));
        assert!(config(255, 128).check_memory().unwrap_err().1.contains("tailCacheBytes"));
        assert!(config(256, 128).check_memory().is_ok());
    }
}
