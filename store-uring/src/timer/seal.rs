//! A *seal* describes the timer's files as they were when their checkpoint, `timercheck`, was saved. With it, a start
//! notices damage to any of them, and reads only the used pages of the wheel. It has nothing to do with the seal of a
//! record.
//!
//! The *timer log* has a *unit* for each timer message. The *wheel* has a *slot* for each step of time, which points to
//! that time's last unit; each unit points to the one before. The wheel can be rebuilt from the timer log. The timer
//! service takes a seal with [`Seal::of`], flushes the wheel, and then calls [`Seal::write`]. A start passes the seal
//! to `timer::verify` and `timer::resume`.
//!
//! The seal follows the fields of `timercheck`, in the same sector, where the Apache broker neither reads nor writes.
//! Each field except `pages` is a big-endian 64-bit number.
//!
//! | at  | bytes | field of a [`Seal`] |
//! | 56  | 56    | The seven fields from `check_crc` to `wheel_to`, in the order of their declaration |
//! | 112 | 8     | CRC-32 of these 56 bytes |
//! | 120 | 336   | `pages` |
//! | 456 | 8     | CRC-32 of all bytes before it; wrong after a save by a broker that does not know `pages` |
use crate::StoreError;
use crate::io::Io;
use crate::state::json_table;
use crate::timer::timer_check::{self, CHECK_BYTES, TimerCheck};
use crate::timer::timer_log::{TimerLog, Window};
use crate::timer::timer_wheel::{PAGE_SET_BYTES, Pages, Slot, Wheel, each_slot, hash_of};
use std::path::Path;

const SEAL_BYTES: usize = 64;
const PAGES_END: usize = CHECK_BYTES + SEAL_BYTES + PAGE_SET_BYTES;

#[derive(Clone, Copy, Debug)]
pub struct Seal {
    /// The CRC-32 of the fields of `timercheck` that were saved with this seal.
    check_crc: u64,
    /// `wheel_sum` covers the slots from this time on.
    wheel_from_ms: i64,
    /// The XOR of the hashes of the slots.
    wheel_sum: u64,
    /// The position at which the timer log began.
    log_first: u64,
    /// 0 if the timer log has no file.
    pub(super) log_file_bytes: u64,
    is_log_damaged: bool,
    /// `wheel_sum` covers the units before this position of the timer log.
    wheel_to: u64,
    /// The pages of the wheel file that have the slots from `wheel_from_ms` on. A slot that was begun in another page
    /// after the save has only units behind the checkpoint, from which a start builds it again.
    pages: Pages,
}

/// Returns `None` unless `pages` is intact, and was saved together with the rest of this file.
fn pages_in(file: &[u8]) -> Option<Pages> {
    let (covered, rest) = file.split_at_checked(PAGES_END)?;
    if !rest.starts_with(&crc_of(covered).to_be_bytes()) {
        return None;
    }
    covered.last_chunk().copied().map(Pages)
}

fn crc_of(bytes: &[u8]) -> u64 {
    crc32fast::hash(bytes).into()
}

impl Seal {
    /// Describes the files as the wheel's next flush leaves them, which must begin before the wheel changes. The wheel
    /// has no slot before `read_ms`.
    pub fn of<I: Io>(log: &TimerLog<I>, wheel: &Wheel<I>, read_ms: i64) -> Self {
        let wheel_from_ms = wheel.next_from(0).map_or(read_ms, |(first_ms, _)| first_ms.min(read_ms));
        Seal {
            check_crc: 0, // `write` computes it
            wheel_from_ms,
            wheel_sum: wheel.sum(),
            log_first: log.first(),
            log_file_bytes: if log.end() > 0 { log.file_bytes() } else { 0 },
            is_log_damaged: log.is_damaged(),
            wheel_to: wheel.added_to(),
            pages: wheel.pages_from(wheel_from_ms),
        }
    }

    /// Returns `None` if `timercheck` at `path` has no intact seal.
    pub async fn read<I: Io>(io: &I, path: &Path) -> Result<Option<Self>, StoreError> {
        let file = json_table::read(io, path).await?.unwrap_or_default();
        let Some(bytes) = file.get(CHECK_BYTES..CHECK_BYTES + SEAL_BYTES) else { return Ok(None) };
        let fields: [u64; SEAL_BYTES / 8] = std::array::from_fn(|index| u64::from_be_bytes(bytes.as_chunks().0[index]));
        let [check_crc, wheel_from_ms, wheel_sum, log_first, log_file_bytes, is_log_damaged, wheel_to, crc] = fields;
        if crc != crc_of(&bytes[..SEAL_BYTES - size_of::<u64>()]) {
            return Ok(None);
        }
        Ok(Some(Seal {
            check_crc,
            wheel_from_ms: wheel_from_ms as i64,
            wheel_sum,
            log_first,
            log_file_bytes,
            is_log_damaged: is_log_damaged != 0,
            wheel_to,
            pages: pages_in(&file).unwrap_or(Pages::ALL),
        }))
    }

    /// Saves `check` together with `seal`, or without the former seal.
    pub async fn write<I: Io>(io: &I, path: &Path, check: &TimerCheck, seal: Option<Self>) -> Result<(), StoreError> {
        let mut bytes = check.encode().to_vec();
        if let Some(Seal {
            wheel_from_ms, wheel_sum, log_first, log_file_bytes, is_log_damaged, wheel_to, pages, ..
        }) = seal
        {
            let fields = [
                crc_of(&bytes),
                wheel_from_ms as u64,
                wheel_sum,
                log_first,
                log_file_bytes,
                is_log_damaged.into(),
                wheel_to,
            ];
            bytes.extend(fields.into_iter().flat_map(u64::to_be_bytes));
            bytes.extend(crc_of(&bytes[CHECK_BYTES..]).to_be_bytes());
            bytes.extend(pages.0);
            bytes.extend(crc_of(&bytes).to_be_bytes());
        }
        bytes.resize(PAGES_END + size_of::<u64>(), 0);
        timer_check::write_start(io, path, &bytes).await
    }

    /// False if `check` is damaged, or was saved by a slave or by the Apache broker.
    pub fn covers(&self, check: &TimerCheck) -> bool {
        self.check_crc == crc_of(&check.encode())
    }

    /// The pages of the wheel file that a start needs if it resumes at `read_ms`. If that is before `wheel_from_ms`,
    /// the seal does not say which slots in between are used, so all of their pages count. `precision_ms` is a slot's
    /// step.
    pub(super) fn pages_from(&self, read_ms: i64, precision_ms: i64) -> Pages {
        let mut pages = self.pages;
        pages.add(read_ms / precision_ms..self.wheel_from_ms / precision_ms);
        pages
    }

    /// Whether the timer log still has both of its ends. Each unit in between is checked when it is read.
    pub(super) async fn fits_log<I: Io>(&self, log: &TimerLog<I>, check: &TimerCheck) -> Result<bool, StoreError> {
        // `log_at` is the position up to which the timer log was synced. A unit must end there, unless it was empty.
        let has_end = check.log_at == 0 || log.found_before(check.log_at as u64).await?.is_some();
        let has_front = log.first() <= self.log_first;
        Ok(has_end && has_front && !self.is_log_damaged)
    }

    /// Whether the wheel at `path` is the sealed one, apart from the units that were added to it just before a kill.
    pub(super) async fn fits_wheel<I: Io>(
        &self,
        io: &I,
        path: &Path,
        log: &TimerLog<I>,
        precision_ms: i64,
    ) -> Result<bool, StoreError> {
        // A slot's key is its time, in steps of `precision_ms`.
        let first_key = self.wheel_from_ms / precision_ms;
        let mut slots = Vec::new();
        let collect = |key, slot| {
            if key >= first_key {
                slots.push((key, slot));
            }
        };
        each_slot(io, path, &self.pages, collect).await?;
        let mut sum = 0;
        let mut window = Window::default();
        for (key, slot) in slots {
            // Follow the slot's units back to the last one that the seal covers, which restores the slot as it was
            // hashed. A slot without such a unit did not exist then, and adds nothing to the sum.
            let mut last = Some(slot.last);
            while let Some(at) = last.filter(|at| *at >= self.wheel_to) {
                match log.read_unit(at, &mut window).await? {
                    // A unit must belong to this slot, and point backwards or nowhere. That also ends the loop.
                    Some(unit) if unit.slot_ms() / precision_ms == key && unit.prev < Some(at) => last = unit.prev,
                    _ => return Ok(false),
                }
            }
            sum ^= last.map_or(0, |last| hash_of(key, &Slot { last, ..slot }));
        }
        Ok(sum == self.wheel_sum)
    }
}
