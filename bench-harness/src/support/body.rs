//! The message bodies of `bench kill`, `chaos` and `cluster`. They follow from the message's id, so that every byte
//! read back can be verified.
use crate::support::peer::mix;

/// Length of the prefix of each body, which holds the message's id and size.
const HEAD_BYTES: usize = 12;

/// Writes the body of message `id`, at most `size_max` bytes long: the id, the size, and pseudo-random bytes derived
/// from the id.
pub fn write_body(out: &mut Vec<u8>, id: u64, size_max: usize) {
    let size = HEAD_BYTES + mix(id) as usize % (size_max - HEAD_BYTES + 1);
    out.clear();
    out.extend_from_slice(&id.to_be_bytes());
    out.extend_from_slice(&(size as u32).to_be_bytes());
    let mut state = id;
    while out.len() < size {
        state = mix(state);
        let wanted = (size - out.len()).min(8);
        out.extend_from_slice(&state.to_be_bytes()[..wanted]);
    }
}

/// Returns the message id at the start of `body`. A body that is too short yields 0, which no message uses.
pub fn id_of(body: &[u8]) -> u64 {
    body.first_chunk::<8>().map_or(0, |id| u64::from_be_bytes(*id))
}

pub fn is_intact(body: &[u8], size_max: usize) -> bool {
    let mut expected = Vec::new();
    write_body(&mut expected, id_of(body), size_max);
    body == expected
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bodies_vary_in_size_and_show_any_change() {
        let mut sizes = std::collections::HashSet::new();
        let mut body = Vec::new();
        for id in 1..200 {
            write_body(&mut body, id, 100);
            assert!((HEAD_BYTES..=100).contains(&body.len()));
            sizes.insert(body.len());
            assert!(is_intact(&body, 100));
            *body.last_mut().unwrap() ^= 1;
            assert!(!is_intact(&body, 100) && !is_intact(b"", 100));
        }
        assert!(sizes.len() > 40);
        write_body(&mut body, 1, HEAD_BYTES);
        assert_eq!(body.len(), HEAD_BYTES);
    }
}
