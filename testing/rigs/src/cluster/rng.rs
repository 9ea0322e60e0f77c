//! The pseudo-random numbers of the cluster rig. A printed seed repeats its faults only as long as the same draws are
//! made in the same order.
use uringmq_bench::support::peer::mix;

pub(super) struct SeededRng(pub(super) u64);

impl SeededRng {
    pub(super) fn below(&mut self, end: u64) -> u64 {
        self.0 = mix(self.0);
        self.0 % end.max(1)
    }

    /// Returns a generator whose draws, however many, do not change the later ones of this one.
    pub(super) fn fork(&mut self) -> SeededRng {
        SeededRng(!self.below(u64::MAX))
    }

    pub(super) fn pick<T: Copy>(&mut self, from: &[T]) -> T {
        from[self.below(from.len() as u64) as usize]
    }
}
