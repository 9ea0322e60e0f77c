//! Checks how the shards' cores save power.
use super::Finding;
use super::files::{Files, show_cpus};
use std::collections::BTreeSet;

/// An idle state from which a core wakes more slowly adds noticeably to a write of about 100 µs.
const WAKE_US_MAX: u32 = 20;

fn dir_of(cpu: usize) -> String {
    format!("sys/devices/system/cpu/cpu{cpu}")
}

pub(super) fn governor(files: &Files, shards: &[usize]) -> Finding {
    const SUBJECT: &str = "CPU governor";
    let (mut slow_cpus, mut slow_names, mut unknown_cpus) = (Vec::new(), BTreeSet::new(), Vec::new());
    for &cpu in shards {
        match files.text(&format!("{}/cpufreq/scaling_governor", dir_of(cpu))) {
            None => unknown_cpus.push(cpu),
            Some(name) if name == "performance" => {}
            Some(name) => {
                slow_cpus.push(cpu);
                slow_names.insert(name);
            }
        }
    }
    if !slow_cpus.is_empty() {
        let cpus = show_cpus(&slow_cpus);
        return Finding::costly(
            SUBJECT,
            format!("{} on cores {cpus}", Vec::from_iter(slow_names).join(" and ")),
            "A lightly loaded core runs at a low frequency, so each send and the start of each burst take longer.",
            format!("cpupower -c {cpus} frequency-set -g performance"),
        );
    }
    if !unknown_cpus.is_empty() {
        let cpus = show_cpus(&unknown_cpus);
        let why = format!("cores {cpus} have no cpufreq driver; the firmware or a hypervisor sets their frequency");
        return Finding::unchecked(SUBJECT, &why);
    }
    Finding::fine(SUBJECT, "performance")
}

struct IdleState {
    wake_us: u32,
    name: String,
    is_enabled: bool,
}

fn idle_states_of(files: &Files, cpu: usize) -> Vec<IdleState> {
    let dir = format!("{}/cpuidle", dir_of(cpu));
    let read = |number: u32| {
        let text = |file: &str| files.text(&format!("{dir}/state{number}/{file}"));
        let is_enabled = text("disable").as_deref() != Some("1");
        Some(IdleState { wake_us: text("latency")?.parse().ok()?, name: text("name")?, is_enabled })
    };
    files.numbered(&dir, "state").into_iter().filter_map(read).collect()
}

pub(super) fn idle_states(files: &Files, shards: &[usize]) -> Finding {
    const SUBJECT: &str = "idle states";
    let (mut slow_cpus, mut slow_states, mut unknown_cpus) = (Vec::new(), BTreeSet::new(), Vec::new());
    for &cpu in shards {
        let states = idle_states_of(files, cpu);
        if states.is_empty() {
            unknown_cpus.push(cpu);
        }
        for state in states.into_iter().filter(|state| state.is_enabled && state.wake_us > WAKE_US_MAX) {
            slow_cpus.push(cpu);
            slow_states.insert((state.wake_us, state.name));
        }
    }
    if let Some((wake_us, name)) = slow_states.last() {
        let cpus = show_cpus(&slow_cpus);
        return Finding::costly(
            SUBJECT,
            format!("cores {cpus} may enter {name}, and take up to {wake_us} µs to wake"),
            "At a low rate, a shard sleeps between messages, so one send can wait for several wake-ups. Lighter sleep uses more power.",
            format!("cpupower -c {cpus} idle-set -D {}", WAKE_US_MAX + 1),
        );
    }
    if !unknown_cpus.is_empty() {
        return Finding::unchecked(SUBJECT, &format!("cores {} have no cpuidle driver", show_cpus(&unknown_cpus)));
    }
    Finding::fine(SUBJECT, format!("the shards' cores wake within {WAKE_US_MAX} µs"))
}
