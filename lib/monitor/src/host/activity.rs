//! Checks what else runs on the shards' cores, by comparing two readings of `/proc`.
use super::Finding;
use super::files::{Files, parse_cpus, show_cpus};
use std::collections::BTreeMap;

/// `/proc` counts CPU time in hundredths of a second.
const TICKS_PER_S: f64 = 100.0;
/// The flag `PF_KTHREAD`. Most kernel threads cannot be moved to another core.
const KERNEL_THREAD: u64 = 0x0020_0000;
const INTERRUPTS_PER_S_MAX: f64 = 1000.0;
/// The share of one core that another process may use on the shards' cores.
const OTHER_WORK_MAX: f64 = 0.1;
const NAMED_MAX: usize = 5;

/// The counters of the host at one moment.
#[derive(Default)]
pub(super) struct Activity {
    uptime_s: Option<f64>,
    /// By interrupt number. `None` if the table cannot be read.
    interrupts: Option<BTreeMap<u32, Interrupt>>,
    /// By thread id, without the threads of brokers, of the kernel and of this process.
    threads: BTreeMap<u32, Thread>,
    /// Whether `/proc` shows the kernel's threads. It does not in a container, or with the option `hidepid`.
    sees_all: bool,
    /// The process ids of the running brokers.
    pub brokers: Vec<u32>,
    pub shard_cpus: Vec<usize>,
}

struct Interrupt {
    name: String,
    count_by_cpu: BTreeMap<usize, u64>,
}

struct Thread {
    pid: u32,
    name: String,
    is_of_kernel: bool,
    ticks: u64,
    last_cpu: usize,
}

impl Activity {
    pub(crate) fn read(files: &Files) -> Activity {
        let mut activity = Activity {
            uptime_s: files.text("proc/uptime").and_then(|text| text.split(' ').next()?.parse().ok()),
            interrupts: files.text("proc/interrupts").and_then(|table| parse_interrupts(&table)),
            ..Activity::default()
        };
        for pid in files.numbered("proc", "").into_iter().filter(|pid| *pid != std::process::id()) {
            activity.add_process(files, pid);
        }
        activity
    }

    fn add_process(&mut self, files: &Files, pid: u32) {
        let read = |id: u32| Some((id, parse_thread(pid, &files.text(&format!("proc/{pid}/task/{id}/stat"))?)?));
        let threads = Vec::from_iter(files.numbered(&format!("proc/{pid}/task"), "").into_iter().filter_map(read));
        if threads.iter().any(|(_, thread)| thread.is_of_kernel) {
            self.sees_all = true;
            return;
        }
        if !threads.iter().any(|(_, thread)| is_shard(&thread.name)) {
            self.threads.extend(threads);
            return;
        }
        self.brokers.push(pid);
        for (id, _) in threads.iter().filter(|(_, thread)| is_shard(&thread.name)) {
            let status = files.text(&format!("proc/{pid}/task/{id}/status")).unwrap_or_default();
            let allowed = status.lines().find_map(|line| parse_cpus(line.strip_prefix("Cpus_allowed_list:")?));
            self.shard_cpus.extend(allowed.unwrap_or_default());
        }
        self.shard_cpus.sort_unstable();
        self.shard_cpus.dedup();
    }

    fn seconds_since(&self, before: &Activity) -> Option<f64> {
        Some(self.uptime_s? - before.uptime_s?).filter(|seconds| *seconds > 0.0)
    }
}

/// A shard's thread is called `shard-3-uring` or `shard-3-epoll`, and may have a suffix.
fn is_shard(thread_name: &str) -> bool {
    let parts = Vec::from_iter(thread_name.split('-'));
    matches!(parts[..], ["shard", number, "uring" | "epoll", ..] if number.parse::<u16>().is_ok())
}

fn parse_thread(pid: u32, stat: &str) -> Option<Thread> {
    // The name may contain any character. The fields after it start at number 3 of proc(5).
    let (name, fields) = stat.split_once('(')?.1.rsplit_once(')')?;
    let field = |number: usize| fields.split_whitespace().nth(number - 3)?.parse::<u64>().ok();
    let (flags, user_ticks, system_ticks, last_cpu) = (field(9)?, field(14)?, field(15)?, field(39)?);
    let is_of_kernel = flags & KERNEL_THREAD != 0;
    Some(Thread {
        pid,
        name: name.to_owned(),
        is_of_kernel,
        ticks: user_ticks + system_ticks,
        last_cpu: last_cpu as usize,
    })
}

/// Reads the devices' interrupts from `/proc/interrupts`. The kernel's own have letters in place of a number.
fn parse_interrupts(table: &str) -> Option<BTreeMap<u32, Interrupt>> {
    let mut lines = table.lines();
    let heads = lines.next()?.split_whitespace();
    let cpus: Vec<usize> = heads.map(|head| head.strip_prefix("CPU")?.parse().ok()).collect::<Option<_>>()?;
    let parse = |line: &str| {
        let (number, rest) = line.split_once(':')?;
        let counts = rest.split_whitespace().map_while(|count| count.parse().ok());
        let name = rest.split_whitespace().last()?.to_owned();
        Some((
            number.trim().parse().ok()?,
            Interrupt { name, count_by_cpu: cpus.iter().copied().zip(counts).collect() },
        ))
    };
    Some(lines.filter_map(parse).collect())
}

/// The kernel ties a disk queue's interrupt to its core, and the writer is fastest on that core.
fn is_of_disk(interrupt_name: &str) -> bool {
    interrupt_name.starts_with("nvme") || interrupt_name.contains("-req.")
}

/// The cores to which something can be moved, and the sentence that says how to free one if the shards have all.
fn other_cores(shards: &[usize], spare: &[usize]) -> (String, String) {
    match (spare, shards) {
        ([], [first, others @ ..]) if !others.is_empty() => {
            (first.to_string(), format!(" The shards have every core, so first set cpuSet={}.", show_cpus(others)))
        }
        ([], _) => ("CORES".to_owned(), " The host has no other core, so first add some.".to_owned()),
        _ => (show_cpus(spare), String::new()),
    }
}

pub(super) fn interrupts(before: &Activity, now: &Activity, shards: &[usize], spare: &[usize]) -> Finding {
    const SUBJECT: &str = "interrupts";
    let (Some(earlier), Some(table), Some(seconds)) = (&before.interrupts, &now.interrupts, now.seconds_since(before))
    else {
        return Finding::unchecked(SUBJECT, "/proc/interrupts or /proc/uptime cannot be read");
    };
    let on_shards =
        |interrupt: &Interrupt| shards.iter().filter_map(|cpu| interrupt.count_by_cpu.get(cpu)).sum::<u64>();
    let mut busy = Vec::new();
    for (number, interrupt) in table.iter().filter(|(_, interrupt)| !is_of_disk(&interrupt.name)) {
        let per_s = on_shards(interrupt).saturating_sub(earlier.get(number).map_or(0, on_shards)) as f64 / seconds;
        if per_s > INTERRUPTS_PER_S_MAX {
            busy.push((number.to_string(), format!("{} ({per_s:.0}/s)", interrupt.name)));
        }
    }
    if busy.is_empty() {
        let fact = format!(
            "no device but the disks is interrupting the shards' cores over {INTERRUPTS_PER_S_MAX} times a second"
        );
        return Finding::fine(SUBJECT, fact);
    }
    let (numbers, names): (Vec<String>, Vec<String>) = busy.into_iter().unzip();
    let (cores, first_step) = other_cores(shards, spare);
    Finding::costly(
        SUBJECT,
        format!("the shards' cores serve {}", some_of(&names)),
        format!(
            "An interrupt and its network processing stop the shard meanwhile. irqbalance undoes this change unless you stop it.{first_step}"
        ),
        format!("for irq in {}; do echo {cores} > /proc/irq/$irq/smp_affinity_list; done", numbers.join(" ")),
    )
}

pub(super) fn other_work(before: &Activity, now: &Activity, shards: &[usize], spare: &[usize]) -> Finding {
    const SUBJECT: &str = "other work";
    let Some(seconds) = now.seconds_since(before) else {
        return Finding::unchecked(SUBJECT, "/proc/uptime cannot be read");
    };
    let mut ticks_by_pid = BTreeMap::<u32, u64>::new();
    for (id, thread) in now.threads.iter().filter(|(_, thread)| shards.contains(&thread.last_cpu)) {
        let earlier = before.threads.get(id).map_or(0, |thread| thread.ticks);
        *ticks_by_pid.entry(thread.pid).or_default() += thread.ticks.saturating_sub(earlier);
    }
    let mut busy = Vec::new();
    for (pid, ticks) in ticks_by_pid {
        let share = ticks as f64 / TICKS_PER_S / seconds;
        if share > OTHER_WORK_MAX {
            let name = now.threads.get(&pid).map_or("a process", |main| &main.name);
            busy.push((pid.to_string(), format!("{name} (pid {pid}, {:.0} % of a core)", share * 100.0)));
        }
    }
    if busy.is_empty() && !now.sees_all {
        return Finding::unchecked(SUBJECT, "/proc hides some processes; run this as root, outside a container");
    }
    if busy.is_empty() {
        return Finding::fine(
            SUBJECT,
            format!("no other process is using {:.0} % of a shard's core", OTHER_WORK_MAX * 100.0),
        );
    }
    let (pids, names): (Vec<String>, Vec<String>) = busy.into_iter().unzip();
    let (cores, first_step) = other_cores(shards, spare);
    Finding::costly(
        SUBJECT,
        format!("the shards' cores also run {}", some_of(&names)),
        format!("A shard that shares its core can wait for a time slice of several milliseconds.{first_step}"),
        format!("for pid in {}; do taskset -a -c -p {cores} $pid; done", pids.join(" ")),
    )
}

fn some_of(names: &[String]) -> String {
    match names.len().saturating_sub(NAMED_MAX) {
        0 => names.join(", "),
        more => format!("{} and {more} more", names[..NAMED_MAX].join(", ")),
    }
}
