//! Keeps files with messages from the other users of the host. A mode that already shuts them out is the operator's
//! choice, such as 0750 for a backup by the group, and stays. These calls block.
#![expect(clippy::disallowed_methods, reason = "callers run it outside the shards")]
use std::fs::{self, Permissions};
use std::io::{self, ErrorKind};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

const GROUP: u32 = 0o070;
const OTHERS: u32 = 0o007;

/// `mode` without the rights of the group and of others, if others have any.
pub fn mode(mode: u32) -> u32 {
    if mode & OTHERS == 0 { mode } else { mode & !(GROUP | OTHERS) }
}

/// Makes a directory private, and with it all that it holds. A missing one is no error.
pub fn close(dir: &Path) -> io::Result<()> {
    let old = match fs::metadata(dir) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
        metadata => metadata?.permissions().mode(),
    };
    if mode(old) == old {
        return Ok(());
    }
    fs::set_permissions(dir, Permissions::from_mode(mode(old)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mode_that_admits_others_is_left_to_the_owner() {
        assert_eq!([0o755, 0o775, 0o711, 0o2777].map(mode), [0o700, 0o700, 0o700, 0o2700]);
    }

    #[test]
    fn a_mode_that_shuts_others_out_stays() {
        assert_eq!([0o750, 0o770, 0o500].map(mode), [0o750, 0o770, 0o500]);
    }
}
