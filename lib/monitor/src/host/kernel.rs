//! Checks the settings that hold for the whole host or for a control group, and describes the host.
use super::Finding;
use super::files::Files;
use std::path::Path;

/// The clock sources that a process reads without a system call.
const FAST_CLOCKS: [&str; 4] = ["tsc", "arch_sys_counter", "kvm-clock", "hyperv_clocksource_tsc_page"];

pub(super) fn clock_source(files: &Files) -> Finding {
    const SUBJECT: &str = "clock source";
    const DIR: &str = "sys/devices/system/clocksource/clocksource0";
    const WHY: &str = "Each reading of this clock is a system call of up to a microsecond, and a send needs several.";
    let Some(current) = files.text(&format!("{DIR}/current_clocksource")) else {
        return Finding::unchecked(SUBJECT, &format!("/{DIR} cannot be read"));
    };
    if FAST_CLOCKS.contains(&current.as_str()) {
        return Finding::fine(SUBJECT, current);
    }
    let available = files.text(&format!("{DIR}/available_clocksource")).unwrap_or_default();
    match available.split_whitespace().find(|name| FAST_CLOCKS.contains(name)) {
        Some(fast) => Finding::costly(SUBJECT, current, WHY, format!("echo {fast} > /{DIR}/current_clocksource")),
        None => Finding::costly(
            SUBJECT,
            current,
            format!("{WHY} The kernel offers no faster one. Its log says why; a firmware update often helps."),
            "dmesg | grep -i -e tsc -e clocksource",
        ),
    }
}

pub(super) fn swap(files: &Files) -> Finding {
    const SUBJECT: &str = "swap";
    let Some(table) = files.text("proc/swaps") else {
        return Finding::unchecked(SUBJECT, "/proc/swaps cannot be read");
    };
    let devices = Vec::from_iter(table.lines().skip(1).filter_map(|line| line.split_whitespace().next()));
    if devices.is_empty() {
        return Finding::fine(SUBJECT, "off");
    }
    Finding::costly(
        SUBJECT,
        format!("on, in {}", devices.join(" and ")),
        "A shard that touches a swapped page stops, with all its connections, until the page is read. First check that the used swap fits in memory.",
        "swapoff -a",
    )
}

/// Checks the control group of `broker`, or else that of this process.
pub(super) fn cpu_quota(files: &Files, broker: Option<&u32>) -> Finding {
    const SUBJECT: &str = "CPU quota";
    let (process, whose) = match broker {
        Some(pid) => (pid.to_string(), "the running broker"),
        None => ("self".to_owned(), "this command"),
    };
    let groups = files.text(&format!("proc/{process}/cgroup")).unwrap_or_default();
    let Some((mount, group)) = cpu_group(&groups).filter(|(mount, _)| files.path(mount).is_dir()) else {
        return Finding::unchecked(SUBJECT, &format!("the control group of {whose} cannot be read"));
    };
    // A container may see only the levels nearest the mount point.
    let levels = Path::new(group.trim_start_matches('/')).ancestors();
    let quotas =
        levels.filter_map(|level| quota_of(files, Path::new(mount).join(level).to_str()?.trim_end_matches('/')));
    match quotas.min_by(|a, b| a.cpus.total_cmp(&b.cpus)) {
        None => Finding::fine(SUBJECT, format!("none for {whose}")),
        Some(Quota { cpus, removal }) => Finding::costly(
            SUBJECT,
            format!("{whose} may use {cpus:.1} cores"),
            "When the quota is used up, all threads stop until its next period, often for tens of milliseconds. In a container, remove the CPU limit instead.",
            removal,
        ),
    }
}

/// The mount point of the CPU controller, and the group below it. `groups` is the text of `/proc/PID/cgroup`.
fn cpu_group(groups: &str) -> Option<(&'static str, &str)> {
    let mut of_version_2 = None;
    for line in groups.lines() {
        let (controllers, group) = line.split_once(':')?.1.split_once(':')?;
        if controllers.split(',').any(|name| name == "cpu") {
            return Some(("sys/fs/cgroup/cpu", group));
        }
        if controllers.is_empty() {
            of_version_2 = Some(("sys/fs/cgroup", group));
        }
    }
    of_version_2
}

struct Quota {
    cpus: f64,
    /// The command that removes it.
    removal: String,
}

fn quota_of(files: &Files, dir: &str) -> Option<Quota> {
    let text = |file: &str| files.text(&format!("{dir}/{file}"));
    let (limits, file, unlimited) = match text("cpu.max") {
        Some(limits) => (limits, "cpu.max", "max"),
        None => (format!("{} {}", text("cpu.cfs_quota_us")?, text("cpu.cfs_period_us")?), "cpu.cfs_quota_us", "-1"),
    };
    let (quota_us, period_us) = limits.split_once(' ')?;
    let cpus = quota_us.parse::<u64>().ok()? as f64 / period_us.parse::<f64>().ok()?;
    let quoted = |word: &str| format!("'{}'", word.replace('\'', r"'\''"));
    let group = dir.rsplit('/').next()?;
    // systemd would restore its own value.
    let removal = if [".service", ".scope", ".slice"].iter().any(|kind| group.ends_with(kind)) {
        format!("systemctl set-property {} CPUQuota=", quoted(group))
    } else {
        format!("echo {unlimited} > {}", quoted(&format!("/{dir}/{file}")))
    };
    Some(Quota { cpus, removal })
}

pub(super) fn describe(files: &Files) -> Vec<(&'static str, String)> {
    let field = |file: &str, name: &str| {
        let text = files.text(file)?;
        let (_, value) = text.lines().filter_map(|line| line.split_once(':')).find(|(key, _)| key.trim() == name)?;
        Some(value.trim().to_owned())
    };
    let memory_kib = field("proc/meminfo", "MemTotal").and_then(|value| value.strip_suffix(" kB")?.parse::<f64>().ok());
    let is_virtual = field("proc/cpuinfo", "flags").map(|flags| flags.split(' ').any(|flag| flag == "hypervisor"));
    let facts = [
        ("name", files.text("proc/sys/kernel/hostname")),
        ("processor", field("proc/cpuinfo", "model name").or(Some(std::env::consts::ARCH.to_owned()))),
        ("cores", files.text("sys/devices/system/cpu/online")),
        ("virtual machine", is_virtual.map(|is_virtual| if is_virtual { "yes" } else { "no" }.to_owned())),
        ("memory", memory_kib.map(|kib| format!("{:.0} GiB", kib / f64::from(1 << 20)))),
        ("kernel", files.text("proc/sys/kernel/osrelease")),
    ];
    facts.into_iter().filter_map(|(name, value)| Some((name, value?))).collect()
}
