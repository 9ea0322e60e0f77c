//! Chooses the queue of a message group or a lite topic, as Apache's proxy does.
use crate::message::java_hash;

/// Maps `key` to an index into a topic's writable queues, which must be sorted by broker name and queue id.
pub fn queue_of(key: &str, queues: usize) -> usize {
    jump_hash(java_hash(key, 0), queues)
}

/// Lamping and Veach's jump consistent hash.
fn jump_hash(key: i32, buckets: usize) -> usize {
    let mut key = i64::from(key) as u64;
    let mut bucket = 0;
    let mut next = 0;
    while next < buckets as u64 {
        bucket = next;
        key = key.wrapping_mul(2_862_933_555_777_941_757).wrapping_add(1);
        next = ((bucket + 1) << 31) / ((key >> 33) + 1);
    }
    bucket as usize
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_hash_matches_guava() {
        assert_eq!([0, 1, 2, 3, 4, 5].map(|key| jump_hash(key, 100)), [0, 55, 62, 8, 45, 59]);
    }
}
