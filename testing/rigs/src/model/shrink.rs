//! Shrinks a failing sequence of the model rig by leaving out operations. A trial spends seconds waiting, so trials are
//! batched to run in parallel.
use super::ops::{Op, Sequence};
use std::collections::HashSet;
use std::mem::discriminant;

/// The indexes of the operations to leave out.
type Cut = Vec<usize>;

fn without(sequence: &Sequence, cuts: &[Cut]) -> Sequence {
    let kept = sequence.ops.iter().enumerate().filter(|(index, _)| !cuts.iter().any(|cut| cut.contains(index)));
    Sequence { ops: kept.map(|(_, op)| op.clone()).collect(), ..*sequence }
}

/// Groups the operations' indexes by kind, so that each kind can be left out as a whole.
fn by_kind(ops: &[Op]) -> Vec<Cut> {
    let mut seen = HashSet::new();
    let kinds = ops.iter().map(discriminant).filter(|kind| seen.insert(*kind));
    kinds.map(|kind| (0..ops.len()).filter(|index| discriminant(&ops[*index]) == kind).collect()).collect()
}

fn by_place(ops: &[Op], size: usize) -> Vec<Cut> {
    Vec::from_iter(0..ops.len()).chunks(size).map(<[usize]>::to_vec).collect()
}

/// Returns the shortest failing sequence found. For each candidate, `try_all` must return the part that still
/// reproduces the failure, or `None`.
pub(super) fn shrink(mut best: Sequence, mut try_all: impl FnMut(&[Sequence]) -> Vec<Option<Sequence>>) -> Sequence {
    // Try each removal alone, then combine more and more of those that still reproduce the failure.
    let mut apply = |best: &mut Sequence, cuts: Vec<Cut>| {
        let mut results = try_all(&Vec::from_iter(cuts.chunks(1).map(|cut| without(best, cut))));
        let good =
            Vec::from_iter(cuts.into_iter().zip(&results).filter_map(|(cut, result)| result.as_ref().and(Some(cut))));
        results.extend(try_all(&Vec::from_iter((2..=good.len()).map(|count| without(best, &good[..count])))));
        results.into_iter().flatten().min_by_key(|found| found.ops.len()).map(|found| *best = found).is_some()
    };
    let kinds = by_kind(&best.ops);
    apply(&mut best, kinds);
    let mut size = best.ops.len().div_ceil(6).max(1);
    loop {
        let cuts = by_place(&best.ops, size);
        if !apply(&mut best, cuts) && size == 1 {
            return best;
        }
        size = (size / 2).max(1);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_operations_that_cause_the_fault_remain() {
        let ops = (0..40).flat_map(|ms| [Op::Wait(ms), Op::Roll, Op::Recall]).collect();
        let fails = |ops: &[Op]| ops.iter().skip_while(|op| **op != Op::Wait(17)).any(|op| *op == Op::Roll);
        let try_all = |all: &[Sequence]| all.iter().map(|one| fails(&one.ops).then(|| one.clone())).collect();
        let sequence = Sequence { ops, .."start 4 tier memory-ack".parse().unwrap() };
        assert_eq!(shrink(sequence, try_all).to_string(), "start 4 tier memory-ack; wait 17; roll");
    }
}
