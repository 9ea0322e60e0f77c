//! Decides which rounds are repeated and which count. A round is disturbed when the hypervisor took too much of the
//! machine's time during it (steal time), and quiet otherwise. Pauses of the machine only mark a round: a CPU quota
//! pauses every round of a heavy load, so repeating it would not help.
use crate::support::pauses::PauseWatch;
use futures_lite::future::block_on;
use procfs::{CpuTime, CurrentSI, KernelStats};
use uringmq_bench_report::pauses::Pauses;

/// A load runs at most this multiple of `--rounds`, including repeats.
const ATTEMPTS_PER_ROUND: u32 = 3;

#[derive(Clone, Copy, Debug)]
pub(crate) struct Rounds {
    /// The number of rounds included in the result.
    pub(crate) wanted: u32,
    /// The highest steal time, in percent, at which a round still counts as undisturbed.
    pub(crate) steal_max: f64,
}

impl Rounds {
    /// Rounds of which none is repeated.
    pub(crate) fn exactly(wanted: u32) -> Rounds {
        Rounds { wanted, steal_max: f64::INFINITY }
    }

    /// Describes an attempt, which counts from 0, in a line of progress.
    pub(crate) fn name_of(self, attempt: u32) -> String {
        if attempt < self.wanted {
            format!("round {} of {}", attempt + 1, self.wanted)
        } else {
            format!("round {} in place of a disturbed one", attempt + 1)
        }
    }

    pub(crate) fn attempts_max(self) -> u32 {
        self.wanted.saturating_mul(ATTEMPTS_PER_ROUND)
    }

    pub(crate) fn is_quiet(self, steal: f64) -> bool {
        steal <= self.steal_max
    }

    /// Whether a load runs in `attempt` (from 0), given the steal time of its rounds so far. Each disturbed round adds
    /// one attempt. A failed round has no steal time and adds none.
    pub(crate) fn is_due(self, attempt: u32, steals: impl IntoIterator<Item = f64>) -> bool {
        let disturbed = steals.into_iter().filter(|steal| !self.is_quiet(*steal)).count() as u32;
        attempt < self.wanted.saturating_add(disturbed).min(self.attempts_max())
    }

    /// Selects the `wanted` rounds with the least steal time. Ties go to the earlier round.
    pub(crate) fn counted<T>(self, all: &[T], steal: impl Fn(&T) -> f64) -> Vec<&T> {
        let mut rounds: Vec<&T> = all.iter().collect();
        rounds.sort_by(|a, b| steal(a).total_cmp(&steal(b)));
        rounds.truncate(self.wanted as usize);
        rounds
    }
}

/// What the host did to the machine during a round.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Noise {
    /// Steal time in percent.
    pub(crate) steal: f64,
    pub(crate) pauses: Pauses,
}

impl Noise {
    /// Runs `work`, and measures the noise meanwhile.
    pub(crate) fn during<T, E>(work: impl FnOnce() -> Result<T, E>) -> Result<(T, Noise), E> {
        let ticks = Ticks::now();
        let pause_watch = PauseWatch::start();
        let result = work()?;
        Ok((result, Noise { steal: ticks.steal_since(), pauses: block_on(pause_watch.end()) }))
    }

    #[cfg(test)]
    pub(crate) fn of_steal(steal: f64) -> Noise {
        Noise { steal, pauses: Pauses::default() }
    }
}

/// The machine's clock ticks since boot, over all cores.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) struct Ticks {
    stolen: u64,
    all: u64,
}

impl Ticks {
    /// Reads `/proc/stat`. Returns zeros if that fails, so that no round counts as disturbed.
    pub(crate) fn now() -> Ticks {
        KernelStats::current().map(|stats| Ticks::of(&stats.total)).unwrap_or_default()
    }

    /// Leaves out the guest times, which are already part of `user` and `nice`.
    fn of(time: &CpuTime) -> Ticks {
        let others: u64 = [time.iowait, time.irq, time.softirq, time.steal].into_iter().flatten().sum();
        Ticks { stolen: time.steal.unwrap_or(0), all: time.user + time.nice + time.system + time.idle + others }
    }

    /// The steal time from these ticks until now, in percent of the machine's time.
    pub(crate) fn steal_since(self) -> f64 {
        self.steal_until(Ticks::now())
    }

    fn steal_until(self, later: Ticks) -> f64 {
        later.stolen.saturating_sub(self.stolen) as f64 * 100.0 / later.all.saturating_sub(self.all).max(1) as f64
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use procfs::FromReadSI;

    const THREE: Rounds = Rounds { wanted: 3, steal_max: 3.0 };

    /// Returns how often a load runs if its rounds cycle through the steal times in `host`. `None` is a failed round.
    fn attempts(host: &[Option<f64>]) -> usize {
        let due =
            |attempt: &usize| THREE.is_due(*attempt as u32, host.iter().cycle().take(*attempt).flatten().copied());
        (0..100).take_while(due).count()
    }

    #[test]
    fn each_disturbed_round_is_repeated_up_to_the_limit() {
        assert_eq!(attempts(&[Some(0.0), Some(3.0)]), 3, "the threshold itself is quiet");
        assert_eq!(attempts(&[Some(0.0), Some(3.1)]), 5);
        assert_eq!(attempts(&[Some(9.0), Some(0.0)]), 6);
        assert_eq!(attempts(&[Some(9.0)]), 9);
    }

    #[test]
    fn a_failed_round_is_not_repeated() {
        assert_eq!(attempts(&[None]), 3);
        assert_eq!(attempts(&[None, Some(9.0), Some(0.0)]), 4);
    }

    #[test]
    fn the_quietest_rounds_count() {
        let all = [('a', 8.0), ('b', 0.5), ('c', 4.0), ('d', 0.0), ('e', 4.0)];
        let counted = |all| THREE.counted(all, |round: &(char, f64)| round.1).iter().map(|r| r.0).collect::<String>();
        assert_eq!(counted(&all), "dbc");
        assert_eq!(counted(&all[..2]), "ba");
    }

    #[test]
    fn steal_time_is_a_share_of_all_ticks_without_guest_time() {
        let ticks = |times: &str| {
            let stat = format!("cpu  {times}\nctxt 1\nbtime 1\nprocesses 1\n");
            Ticks::of(&KernelStats::from_read(stat.as_bytes(), procfs::current_system_info()).unwrap().total)
        };
        let before = ticks("100 0 50 800 10 0 20 20 70 0");
        let after = ticks("200 0 100 840 10 0 20 30 170 0");
        assert_eq!((before.steal_until(after), before.steal_until(before)), (5.0, 0.0));
    }
}
