//! The resource limits of this process.
use std::io;

/// Returns the soft and hard limit of `resource`.
pub fn get(resource: libc::__rlimit_resource_t) -> io::Result<libc::rlimit> {
    let mut limit = libc::rlimit { rlim_cur: 0, rlim_max: 0 };
    // SAFETY: `limit` is a writable rlimit.
    match unsafe { libc::getrlimit(resource, &mut limit) } {
        0 => Ok(limit),
        _ => Err(io::Error::last_os_error()),
    }
}

/// Sets a limit. Returns false if the kernel refuses.
pub(crate) fn set(resource: libc::__rlimit_resource_t, limit: libc::rlimit) -> bool {
    // SAFETY: `limit` is a readable rlimit.
    unsafe { libc::setrlimit(resource, &limit) == 0 }
}

/// Raises the soft limit of `resource` towards `want`, and the hard limit too if permitted. Returns the resulting soft
/// limit.
pub fn raise(resource: libc::__rlimit_resource_t, want: u64) -> io::Result<u64> {
    let limit = get(resource)?;
    if limit.rlim_cur >= want {
        return Ok(limit.rlim_cur);
    }
    for max in [limit.rlim_max.max(want), limit.rlim_max] {
        let raised = libc::rlimit { rlim_cur: want.min(max), rlim_max: max };
        if set(resource, raised) {
            return Ok(raised.rlim_cur);
        }
    }
    Ok(limit.rlim_cur)
}
