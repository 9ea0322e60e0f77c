//! Changes the wall clock of one running process from outside. A preloaded library shifts the time that libc returns,
//! including to the I/O abstraction's clock. Nothing else on the machine is affected, and the binary under test is the
//! one that users run. Requires a C compiler.
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::process::Command;

/// C source of the preloaded library. The file named by `$CLOCK` holds two values in seconds: the offset to add to
/// `CLOCK_REALTIME`, and the last time returned. Other clocks are unaffected.
const LIBRARY: &str = r#"
#include <fcntl.h>
#include <stdint.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>
static volatile struct { int64_t shift, given; } *shared;
__attribute__((constructor)) static void begin(void) {
    int file = open(getenv("CLOCK"), O_RDWR);
    void *at = mmap(0, sizeof *shared, PROT_READ | PROT_WRITE, MAP_SHARED, file, 0);
    if (at == MAP_FAILED) abort();
    close(file);
    shared = at;
}
int clock_gettime(clockid_t clock, struct timespec *time) {
    int failed = syscall(SYS_clock_gettime, clock, time);
    if (!failed && clock == CLOCK_REALTIME && shared) shared->given = time->tv_sec += shared->shift;
    return failed;
}
"#;

/// The adjustable wall clock of a process started with the command prefix from [`Clock::command_prefix`].
pub struct Clock {
    path: PathBuf,
    file: File,
}

impl Clock {
    /// Creates a clock with no offset, stored in the file `path`, and compiles the preloaded library next to it.
    pub fn make(path: &Path) -> io::Result<Clock> {
        let (source, library) = (path.with_extension("c"), path.with_extension("so"));
        fs::write(&source, LIBRARY)?;
        let built = Command::new("cc").args(["-shared", "-fPIC", "-o"]).args([library, source]).status();
        if !built.as_ref().is_ok_and(|status| status.success()) {
            return Err(io::Error::other(format!("'cc' failed to build the clock shim library: {built:?}")));
        }
        fs::write(path, [0; 16])?;
        Ok(Clock { path: path.to_owned(), file: File::options().read(true).write(true).open(path)? })
    }

    /// Returns the command prefix that makes a process use this clock.
    pub fn command_prefix(&self) -> Vec<String> {
        let library = self.path.with_extension("so");
        vec!["env".into(), format!("LD_PRELOAD={}", library.display()), format!("CLOCK={}", self.path.display())]
    }

    /// Sets the clock's offset from the machine's clock.
    pub fn set(&self, seconds: i64) -> io::Result<()> {
        self.file.write_all_at(&[seconds.to_ne_bytes(), [0; 8]].concat(), 0)
    }

    /// Returns the last time that the process read, in Unix seconds, or 0 if it has not read the clock since it was
    /// set.
    pub fn read_last(&self) -> io::Result<i64> {
        let mut given = [0; 8];
        self.file.read_exact_at(&mut given, 8)?;
        Ok(i64::from_ne_bytes(given))
    }
}
