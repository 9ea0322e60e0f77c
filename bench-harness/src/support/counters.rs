//! Counts the system calls and CPU cycles of a process's threads with perf_event_open(2), if the kernel permits it and
//! the machine has the counter. Virtual machines often have no cycle counter.
use perf_event::events::{Event, Hardware, Tracepoint};
use perf_event::{Builder, Counter};
use procfs::process::Process;
use std::{fs, io};

/// The mount points of tracefs: the current one, and the legacy one.
const TRACE_DIRS: [&str; 2] = ["/sys/kernel/tracing", "/sys/kernel/debug/tracing"];

/// Perf counters for the threads that a process had when they were attached.
pub(crate) struct Counters {
    system_calls: Vec<Counter>,
    cycles: Vec<Counter>,
}

impl Counters {
    pub(crate) fn attach(pid: u32) -> Self {
        let tasks = Process::new(pid as i32).and_then(|process| process.tasks());
        let threads: Vec<i32> = tasks.into_iter().flatten().flatten().map(|task| task.tid).collect();
        Counters {
            system_calls: system_call_point().map_or_else(Vec::new, |point| count(point, &threads)),
            cycles: count(Hardware::CPU_CYCLES, &threads),
        }
    }

    /// Returns the system calls since attaching, or `None` if the counter is unavailable.
    pub(crate) fn system_calls(&mut self) -> Option<u64> {
        sum(&mut self.system_calls)
    }

    /// Returns the user and kernel CPU cycles since attaching, or `None` if the counter is unavailable.
    pub(crate) fn cycles(&mut self) -> Option<u64> {
        sum(&mut self.cycles)
    }
}

fn system_call_point() -> Option<Tracepoint> {
    let id =
        |dir: &str| fs::read_to_string(format!("{dir}/events/raw_syscalls/sys_enter/id")).ok()?.trim().parse().ok();
    TRACE_DIRS.into_iter().find_map(id).map(Tracepoint::with_id)
}

/// Opens one counter per thread, except for threads that have ended. Returns an empty list if any other fails to open.
fn count(event: impl Event + Clone, threads: &[i32]) -> Vec<Counter> {
    let counter = |thread: &i32| {
        let mut builder = Builder::new(event.clone());
        builder.observe_pid(*thread).any_cpu().include_kernel().enabled(true).build()
    };
    let has_ended = |error: &io::Error| error.raw_os_error() == Some(libc::ESRCH);
    threads
        .iter()
        .map(counter)
        .filter(|opened| !opened.as_ref().is_err_and(has_ended))
        .collect::<Result<_, _>>()
        .unwrap_or_default()
}

fn sum(counters: &mut [Counter]) -> Option<u64> {
    let all: Result<Vec<u64>, _> = counters.iter_mut().map(Counter::read).collect();
    all.ok().filter(|all| !all.is_empty()).map(|all| all.iter().sum())
}

#[cfg(test)]
mod tests {
    use super::*;
    use uringmq_kit::{Lack, skip};

    #[test]
    fn system_calls_of_this_process_are_counted() {
        let Some(point) = system_call_point() else {
            return skip(Lack::Machine, "no readable tracefs is mounted");
        };
        if let Err(error) = Builder::new(point).observe_self().include_kernel().build() {
            return skip(Lack::Rights, &format!("the kernel refuses to count system calls: {error}"));
        }
        let mut counters = Counters::attach(std::process::id());
        let before = counters.system_calls().expect("a count");
        for _ in 0..1000 {
            // SAFETY: `getppid` takes no arguments and cannot fail.
            unsafe { libc::syscall(libc::SYS_getppid) };
        }
        let after = counters.system_calls().expect("as before");
        assert!(after - before >= 1000, "{before} to {after}");

        let with_an_ended_thread = [std::process::id() as i32, i32::MAX];
        assert_eq!(count(point, &with_an_ended_thread).len(), 1);
    }

    #[test]
    fn a_missing_process_has_no_counts() {
        let mut counters = Counters::attach(u32::MAX);
        assert_eq!((counters.system_calls(), counters.cycles()), (None, None));
    }
}
