//! Changes the clocks of one running process from outside. A preloaded library shifts the time that libc returns,
//! including to the I/O abstraction's clock. Nothing else on the machine is affected, and the binary under test is the
//! one that users run. Requires a C compiler.
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::process::Command;

/// C source of the preloaded library. The file named by `$CLOCK` holds three values in seconds: the error of
/// `CLOCK_REALTIME`, the last time that it returned, and the time to add to both it and `CLOCK_BOOTTIME`.
const LIBRARY: &str = r#"
#include <fcntl.h>
#include <stdint.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>
static volatile struct { int64_t error, given, elapsed; } *shared;
__attribute__((constructor)) static void begin(void) {
    int file = open(getenv("CLOCK"), O_RDWR);
    void *at = mmap(0, sizeof *shared, PROT_READ | PROT_WRITE, MAP_SHARED, file, 0);
    if (at == MAP_FAILED) abort();
    close(file);
    shared = at;
}
int clock_gettime(clockid_t clock, struct timespec *time) {
    int failed = syscall(SYS_clock_gettime, clock, time);
    if (failed || !shared) return failed;
    if (clock == CLOCK_REALTIME) shared->given = time->tv_sec += shared->error + shared->elapsed;
    if (clock == CLOCK_BOOTTIME) time->tv_sec += shared->elapsed;
    return 0;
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
        fs::write(path, [0; 24])?;
        Ok(Clock { path: path.to_owned(), file: File::options().read(true).write(true).open(path)? })
    }

    /// Returns the command prefix that makes a process use this clock.
    pub fn command_prefix(&self) -> Vec<String> {
        let library = self.path.with_extension("so");
        vec!["env".into(), format!("LD_PRELOAD={}", library.display()), format!("CLOCK={}", self.path.display())]
    }

    /// Steps the wall clock, so that it is wrong by `seconds`.
    pub fn set(&self, seconds: i64) -> io::Result<()> {
        self.file.write_all_at(&[seconds.to_ne_bytes(), [0; 8]].concat(), 0)
    }

    /// Lets time pass at once, as in a suspended machine, until the process is `seconds` ahead of the machine. Its
    /// sleeps and timeouts are unaffected.
    pub fn elapse(&self, seconds: i64) -> io::Result<()> {
        self.file.write_all_at(&[[0; 8], seconds.to_ne_bytes()].concat(), 8)
    }

    /// Returns the last time that the process read, in Unix seconds, or 0 if it has not read the clock since it was
    /// set.
    pub fn read_last(&self) -> io::Result<i64> {
        let mut given = [0; 8];
        self.file.read_exact_at(&mut given, 8)?;
        Ok(i64::from_ne_bytes(given))
    }
}
