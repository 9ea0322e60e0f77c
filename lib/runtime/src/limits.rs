//! The resource limits of this process.
use std::io;

/// The type of libc's `RLIMIT_*` constants.
#[cfg(target_env = "gnu")]
pub type Resource = libc::__rlimit_resource_t;
/// The type of libc's `RLIMIT_*` constants.
#[cfg(not(target_env = "gnu"))]
pub type Resource = libc::c_int;

/// Returns the soft and hard limit of `resource`.
pub fn get(resource: Resource) -> io::Result<libc::rlimit> {
    let mut limit = libc::rlimit { rlim_cur: 0, rlim_max: 0 };
    // SAFETY: `limit` is a writable rlimit.
    match unsafe { libc::getrlimit(resource, &mut limit) } {
        0 => Ok(limit),
        _ => Err(io::Error::last_os_error()),
    }
}

/// Sets a limit. Returns false if the kernel refuses.
pub(crate) fn set(resource: Resource, limit: libc::rlimit) -> bool {
    // SAFETY: `limit` is a readable rlimit.
    unsafe { libc::setrlimit(resource, &limit) == 0 }
}

/// Raises the soft limit of `resource` towards `want`, and the hard limit too if permitted. Returns the resulting soft
/// limit.
pub fn raise(resource: Resource, want: u64) -> io::Result<u64> {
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
