//! Aligned buffers for direct I/O without glommio. Unlike its buffers, they can move to another thread.
use super::ALIGN;
use std::cell::RefCell;
use std::fs::File;
use std::io;
use std::os::fd::AsRawFd;

/// Each thread keeps up to this many write buffers for reuse, each of at most `SPARE_BYTES_MAX`. Zeroing a new buffer
/// of the maximum batch size would cost more than the rest of a small write.
const SPARE_MAX: usize = 8;
const SPARE_BYTES_MAX: usize = 512 << 10;

#[derive(Clone, Copy)]
#[repr(C, align(4096))]
struct Page([u8; ALIGN]);

const _: () = assert!(align_of::<Page>() == ALIGN);

thread_local! {
    static SPARE: RefCell<Vec<Vec<Page>>> = const { RefCell::new(Vec::new()) };
}

pub(super) struct Pages {
    pages: Vec<Page>,
    /// The length of the contents. It never exceeds the size of `pages`.
    bytes: usize,
    is_for_writes: bool,
}

impl Pages {
    /// Returns a write buffer of `bytes`, which may hold the contents of its last use.
    pub(super) fn unzeroed(bytes: usize) -> Self {
        let count = bytes.div_ceil(ALIGN);
        let spare = SPARE.with_borrow_mut(|spare| {
            spare.iter().rposition(|pages| pages.len() == count).map(|index| spare.remove(index))
        });
        Pages { pages: spare.unwrap_or_else(|| vec![Page([0; ALIGN]); count]), bytes, is_for_writes: true }
    }

    /// Returns an empty buffer, into which up to `bytes` can be read.
    pub(super) fn with_capacity(bytes: usize) -> Self {
        Pages { pages: Vec::with_capacity(bytes.div_ceil(ALIGN)), bytes: 0, is_for_writes: false }
    }

    /// Fills this empty buffer with `bytes` of `file` from position `at`, or fewer at the end of the file. Blocks.
    pub(super) fn read_from(&mut self, file: &File, at: u64, bytes: usize) -> io::Result<()> {
        // SAFETY: the allocation has space for `bytes`, and the result says how many of them the kernel has filled.
        unsafe {
            let read = libc::pread(file.as_raw_fd(), self.space_for(bytes).cast(), bytes, at as i64);
            self.set_filled(usize::try_from(read).map_err(|_| io::Error::last_os_error())?);
        }
        Ok(())
    }

    /// Returns the address at which `bytes` can be read into this empty buffer.
    pub(super) fn space_for(&mut self, bytes: usize) -> *mut u8 {
        assert!(self.pages.is_empty() && bytes <= self.pages.capacity() * ALIGN);
        self.pages.as_mut_ptr().cast()
    }

    /// # Safety
    /// The first `bytes` at [`Pages::space_for`] must have been written.
    pub(super) unsafe fn set_filled(&mut self, bytes: usize) {
        // SAFETY: the rest of the last page is filled here. `space_for` asserts that it is within the capacity.
        unsafe {
            self.space_for(bytes).add(bytes).write_bytes(0, bytes.next_multiple_of(ALIGN) - bytes);
            self.pages.set_len(bytes.div_ceil(ALIGN));
        }
        self.bytes = bytes;
    }

    pub(super) fn truncate(&mut self, bytes: usize) {
        self.bytes = self.bytes.min(bytes);
    }
}

impl AsRef<[u8]> for Pages {
    fn as_ref(&self) -> &[u8] {
        // SAFETY: a page is plain bytes without padding, and `pages` has at least `bytes` of them.
        unsafe { std::slice::from_raw_parts(self.pages.as_ptr().cast(), self.bytes) }
    }
}

impl AsMut<[u8]> for Pages {
    fn as_mut(&mut self) -> &mut [u8] {
        // SAFETY: as in `as_ref`; any bytes are a valid page.
        unsafe { std::slice::from_raw_parts_mut(self.pages.as_mut_ptr().cast(), self.bytes) }
    }
}

impl Drop for Pages {
    fn drop(&mut self) {
        if self.is_for_writes && self.pages.len() * ALIGN <= SPARE_BYTES_MAX {
            // This fails only while the thread exits.
            let _ = SPARE.try_with(|spare| {
                let mut spare = spare.borrow_mut();
                if spare.len() == SPARE_MAX {
                    spare.remove(0);
                }
                spare.push(std::mem::take(&mut self.pages));
            });
        }
    }
}

impl std::fmt::Debug for Pages {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Pages({} bytes)", self.bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::Write;

    #[test]
    fn write_buffers_are_aligned_and_a_few_are_reused() {
        let mut buffers = Vec::from_iter((0..SPARE_MAX + 1).map(|_| Pages::unzeroed(5000)));
        assert!(buffers.iter().all(|it| it.as_ref() == [0; 5000] && it.as_ref().as_ptr().addr() % ALIGN == 0));
        for buffer in &mut buffers {
            buffer.as_mut().fill(7);
        }
        drop(buffers);
        let again = Vec::from_iter((0..SPARE_MAX + 1).map(|_| Pages::unzeroed(5000)));
        assert_eq!(again.iter().filter(|buffer| buffer.as_ref()[0] == 7).count(), SPARE_MAX);
    }

    #[test]
    fn a_read_stops_at_the_end_of_the_file() {
        let mut file = tempfile::tempfile().unwrap();
        file.write_all(&[7; 5000]).unwrap();
        for (at, found) in [(0, 5000), (4096, 904), (8192, 0)] {
            let mut pages = Pages::with_capacity(8192);
            pages.read_from(&file, at, 8192).unwrap();
            assert_eq!(pages.as_ref(), vec![7; found]);
        }
    }
}
