//! Copies ranges of a file from the page cache, without waiting for the disk.
//!
//! A system call costs about as much as the copy of a small record, so several ranges are submitted together. They use
//! a small ring of the thread's own, because glommio cannot read into the caller's buffer or pass `RWF_NOWAIT`.
use io_uring::{IoUring, opcode, types};
use std::cell::RefCell;
use std::mem::MaybeUninit;
use std::os::fd::RawFd;
use uringmq_runtime::Backend;

const BATCH: usize = 32;

thread_local! {
    /// This thread's io_uring, or `None` on epoll and where it is unavailable, for example for lack of locked memory.
    /// Each range then takes one system call.
    static RING: RefCell<Option<IoUring>> = RefCell::new((Backend::current() == Backend::IoUring).then(|| IoUring::new(BATCH as u32).ok()).flatten());
}

/// Appends the `ranges`, each an offset and a size, to `out`. Stops at the first that is not cached as a whole.
pub(super) fn append(file: RawFd, ranges: &[(u64, usize)], out: &mut Vec<u8>) {
    for batch in ranges.chunks(BATCH) {
        let wanted = batch.iter().map(|range| range.1).sum();
        out.reserve(wanted);
        let spare = &mut out.spare_capacity_mut()[..wanted];
        let together =
            if batch.len() > 1 { RING.with_borrow_mut(|ring| read_together(ring, file, batch, spare)) } else { None };
        let whole = together.unwrap_or_else(|| read_each(file, batch, spare));
        // SAFETY: the kernel has filled the first `whole` ranges, which lie one after another in the spare capacity.
        unsafe { out.set_len(out.len() + batch[..whole].iter().map(|range| range.1).sum::<usize>()) };
        if whole < batch.len() {
            return;
        }
    }
}

/// Reads `ranges` into `to` with one `preadv2` each. Returns the number of leading ranges that were read completely.
fn read_each(file: RawFd, ranges: &[(u64, usize)], mut to: &mut [MaybeUninit<u8>]) -> usize {
    let read = |&&(at, bytes): &&(u64, usize)| {
        let part = to.split_off_mut(..bytes).expect("the buffer has space for all ranges");
        let part = libc::iovec { iov_base: part.as_mut_ptr().cast(), iov_len: bytes };
        // SAFETY: `part` describes memory that is borrowed mutably for this call.
        unsafe { libc::preadv2(file, &part, 1, at as i64, libc::RWF_NOWAIT) == bytes as isize }
    };
    ranges.iter().take_while(read).count()
}

/// Like [`read_each`], but with a single io_uring submission. Returns `None` if there is no ring. With `RWF_NOWAIT`,
/// each read completes or fails during submission.
fn read_together(
    slot: &mut Option<IoUring>,
    file: RawFd,
    ranges: &[(u64, usize)],
    mut to: &mut [MaybeUninit<u8>],
) -> Option<usize> {
    let ring = slot.as_mut()?;
    for (index, &(at, bytes)) in (0..).zip(ranges) {
        let part = to.split_off_mut(..bytes).expect("the buffer has space for all ranges");
        let read = opcode::Read::new(types::Fd(file), part.as_mut_ptr().cast(), bytes as u32);
        let read = read.offset(at).rw_flags(libc::RWF_NOWAIT).build().user_data(index);
        // SAFETY: `part` is borrowed until this function returns. By then each read has completed, or was never
        // submitted and is dropped with the ring.
        unsafe { ring.submission().push(&read) }.expect("the ring is empty between calls");
    }
    let submitted = ring.submit().unwrap_or(0);
    let (mut pending, mut whole) = (submitted, submitted);
    loop {
        for done in ring.completion() {
            let index = done.user_data() as usize;
            pending -= 1;
            if usize::try_from(done.result()) != Ok(ranges[index].1) {
                whole = whole.min(index);
            }
        }
        if pending == 0 {
            break;
        }
        // SAFETY: this only waits, and passes no memory. A wait that a signal interrupts is repeated.
        let _ = unsafe { ring.submitter().enter::<libc::sigset_t>(0, 1, io_uring::EnterFlags::GETEVENTS.bits(), None) };
    }
    if submitted < ranges.len() {
        *slot = None;
    }
    Some(whole)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::Write;
    use std::os::fd::AsRawFd;

    #[test]
    fn ranges_are_appended_up_to_the_first_incomplete_one_with_and_without_a_ring() {
        // Beside the test binary, because the temporary directory may be a tmpfs, which lacks `RWF_NOWAIT`.
        let mut file = tempfile::tempfile_in(std::env::current_exe().unwrap().parent().unwrap()).unwrap();
        let bytes = Vec::from_iter((0..100_000u32).map(|n| (n % 251) as u8));
        file.write_all(&bytes).unwrap();
        let mut probe = Vec::new();
        append(file.as_raw_fd(), &[(0, 1)], &mut probe);
        if probe.is_empty() {
            let line = "\nskip  test io::cached_reads: the filesystem lacks RWF_NOWAIT [machine]\n";
            return std::io::stderr().write_all(line.as_bytes()).unwrap();
        }
        for _ in 0..2 {
            for incomplete in [0, 5, 32, 69, 70] {
                let mut ranges = Vec::from_iter((0..70).map(|n| (n as u64 * 1000, n + 1)));
                let expected = ranges[..incomplete].iter().flat_map(|&(at, size)| &bytes[at as usize..][..size]);
                let (expected, mut out) = (Vec::from_iter([7].iter().chain(expected).copied()), vec![7]);
                ranges.insert(incomplete, (99_990, 11));
                append(file.as_raw_fd(), &ranges, &mut out);
                assert_eq!(out, expected, "{incomplete}");
            }
            RING.take();
        }
    }
}
