//! The checks, on prepared copies of `/sys` and `/proc`.
use super::*;
use std::fs;
use std::os::unix::fs::symlink;

const CPU: &str = "sys/devices/system/cpu";
const CLOCK: &str = "sys/devices/system/clocksource/clocksource0";
const NVME: &str = "sys/devices/pci0/nvme/nvme0/nvme0n1";
const UNIT: &str = "sys/fs/cgroup/system.slice/uringmq@node.service";
const BROKER: u32 = 5_000_001;
const OTHER: u32 = 5_000_100;

struct Host {
    root: tempfile::TempDir,
    files: Files,
}

impl Host {
    fn empty() -> Host {
        let root = tempfile::tempdir().unwrap();
        Host { files: Files::below(root.path()), root }
    }

    /// Four cores on two nodes. A broker has its shards on cores 2 and 3, beside its disk.
    fn tuned() -> Host {
        let host = Host::empty();
        for cpu in 0..4 {
            host.write(&format!("{CPU}/cpu{cpu}/cpufreq/scaling_governor"), "performance");
            for (state, [name, latency, disable]) in [["C1", "2", "0"], ["C6", "170", "1"]].into_iter().enumerate() {
                for (file, text) in [("name", name), ("latency", latency), ("disable", disable)] {
                    host.write(&format!("{CPU}/cpu{cpu}/cpuidle/state{state}/{file}"), text);
                }
            }
        }
        for (file, text) in [
            (&*format!("{CPU}/online"), "0-3"),
            ("sys/devices/system/node/online", "0-1"),
            ("sys/devices/system/node/node0/cpulist", "0-1"),
            ("sys/devices/system/node/node1/cpulist", "2-3"),
            ("sys/devices/system/node/node0/distance", "10 21"),
            ("sys/devices/pci0/numa_node", "1"),
            (&format!("{NVME}/nvme0n1p2/partition"), "2"),
            (&format!("{NVME}/queue/scheduler"), "[none] mq-deadline"),
            (&format!("{NVME}/queue/write_cache"), "write through"),
            (&format!("{CLOCK}/current_clocksource"), "tsc"),
            (&format!("{CLOCK}/available_clocksource"), "tsc hpet"),
            ("proc/swaps", "Filename Type Size Used Priority"),
            (&format!("proc/{BROKER}/cgroup"), "0::/system.slice/uringmq@node.service"),
            (&format!("{UNIT}/cpu.max"), "max 100000"),
            ("proc/uptime", "100.00 1.00"),
        ] {
            host.write(file, text);
        }
        host.link("sys/dev/block/259:2", &format!("{NVME}/nvme0n1p2"));
        host.interrupts([0, 0, 0, 0]);
        host.write("proc/2/task/2/stat", &format!("2 (kthreadd) S 0 0 0 0 -1 2129984{}", " 0".repeat(40)));
        host.thread(OTHER, OTHER, "a) (b", 50, 2);
        for cpu in [2, 3] {
            host.thread(BROKER, BROKER + cpu, &format!("shard-{cpu}-uring-1"), 0, cpu);
            host.write(&format!("proc/{BROKER}/task/{}/status", BROKER + cpu), &format!("Cpus_allowed_list:\t{cpu}"));
        }
        host
    }

    fn create_parent(&self, file: &str) -> PathBuf {
        let path = self.root.path().join(file);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        path
    }

    fn write(&self, file: &str, text: &str) {
        fs::write(self.create_parent(file), format!("{text}\n")).unwrap();
    }

    fn link(&self, file: &str, target: &str) {
        symlink(self.root.path().join(target), self.create_parent(file)).unwrap();
    }

    fn thread(&self, pid: u32, id: u32, name: &str, ticks: u32, cpu: u32) {
        let stat = format!("{id} ({name}) R 1 1 1 0 -1 4194304 0 0 0 0 {ticks} 0{} {cpu} 0", " 0".repeat(23));
        self.write(&format!("proc/{pid}/task/{id}/stat"), &stat);
    }

    /// Gives a network card, the disk and the timer the same counts.
    fn interrupts(&self, [a, b, c, d]: [u32; 4]) {
        let counts = format!("{a} {b} {c} {d}");
        let table = format!(
            "  CPU0 CPU1 CPU2 CPU3\n 40: {counts} PCI-MSI 1-edge eth0-rx-0\n 41: {counts} PCI-MSI 2-edge nvme0q1\nLOC: {counts} Local timer"
        );
        self.write("proc/interrupts", &table);
    }

    /// Examines the host over one second, in which `change` happens.
    fn examine_during(&self, shard_cpus: Option<&[usize]>, change: impl Fn(&Host)) -> Vec<Finding> {
        let before = Activity::read(&self.files);
        if self.files.text("proc/uptime").is_some() {
            self.write("proc/uptime", "101.00 1.00");
        }
        change(self);
        findings(&self.files, &before, &[(Path::new("/log"), disks::of_device(&self.files, "259:2"))], shard_cpus)
    }
}

/// The fact and the command of each finding that costs latency on a tuned host after `change`.
fn costs(change: impl Fn(&Host)) -> Vec<[String; 2]> {
    let cost = |finding: Finding| match finding.verdict {
        Verdict::Costly { why, command } => {
            assert!(why.ends_with('.'), "{why}");
            Some([finding.fact, command])
        }
        Verdict::Fine => None,
        Verdict::Unchecked => panic!("{finding:?}"),
    };
    Host::tuned().examine_during(None, change).into_iter().filter_map(cost).collect()
}

fn costs_with(file: &str, text: &str) -> Vec<[String; 2]> {
    costs(|host| host.write(file, text))
}

#[test]
fn a_tuned_host_passes_every_check() {
    let found = Host::tuned().examine_during(None, |_| {});
    assert_eq!((found.len(), found[0].fact.as_str()), (11, "2-3 (of the running broker)"));
    assert!(found.iter().all(|finding| finding.verdict == Verdict::Fine), "{found:?}");
}

#[test]
fn nothing_is_called_fine_where_files_are_missing() {
    let found = Host::empty().examine_during(None, |_| {});
    assert!(found.iter().all(|finding| finding.verdict == Verdict::Unchecked), "{found:?}");

    let host = Host::empty();
    host.write(&format!("{NVME}/size"), "1");
    host.link("sys/dev/block/259:2", NVME);
    let found = host.examine_during(Some(&[0]), |_| {});
    assert_eq!(found.len(), 11);
    assert!(found[1..].iter().all(|finding| finding.fact.starts_with("not checked: ")), "{found:?}");
}

#[test]
fn hidden_processes_leave_other_work_unchecked() {
    let hide = |host: &Host| fs::remove_dir_all(host.files.path("proc/2")).unwrap();
    let found = Host::tuned().examine_during(None, hide);
    assert_eq!((found[4].subject.as_str(), &found[4].verdict), ("other work", &Verdict::Unchecked));
}

#[test]
fn power_saving_counts_only_on_the_shards_cores() {
    let governor = |cpu: u32| costs_with(&format!("{CPU}/cpu{cpu}/cpufreq/scaling_governor"), "powersave");
    assert_eq!(governor(3), [["powersave on cores 3", "cpupower -c 3 frequency-set -g performance"]]);
    let idle = |cpu: u32| costs_with(&format!("{CPU}/cpu{cpu}/cpuidle/state1/disable"), "0");
    assert_eq!(idle(2), [["cores 2 may enter C6, and take up to 170 µs to wake", "cpupower -c 2 idle-set -D 21"]]);
    assert!(governor(0).is_empty() && idle(1).is_empty());
}

#[test]
fn a_network_cards_interrupts_on_a_shards_core_are_sent_to_the_spare_cores() {
    let command = "for irq in 40; do echo 0-1 > /proc/irq/$irq/smp_affinity_list; done";
    let found = costs(|host| host.interrupts([0, 0, 3000, 2000]));
    assert_eq!(found, [["the shards' cores serve eth0-rx-0 (5000/s)", command]]);
    assert!(costs(|host| host.interrupts([9000, 0, 900, 0])).is_empty());
}

#[test]
fn another_process_on_a_shards_core_is_sent_to_the_spare_cores() {
    let fact = format!("the shards' cores also run a) (b (pid {OTHER}, 40 % of a core)");
    let command = format!("for pid in {OTHER}; do taskset -a -c -p 0-1 $pid; done");
    assert_eq!(costs(|host| host.thread(OTHER, OTHER, "a) (b", 90, 2)), [[fact, command]]);
    assert!(costs(|host| host.thread(OTHER, OTHER, "a) (b", 90, 1)).is_empty());
    assert!(costs(|host| host.thread(BROKER, BROKER, "uringmq", 90, 2)).is_empty());
}

#[test]
fn shards_that_have_every_core_must_first_free_one() {
    let found = Host::tuned().examine_during(Some(&[0, 1, 2, 3]), |host| host.thread(OTHER, OTHER, "a", 90, 2));
    let Verdict::Costly { why, command } = &found[4].verdict else { panic!("{found:?}") };
    assert!(why.contains("cpuSet=1-3") && command.contains("-p 0 $pid"), "{why} {command}");
}

#[test]
fn shards_far_from_the_disk_are_named_with_their_distance() {
    let fact = "cores 2-3 are not on the disk's node 0 (distance 21; 10 is local)";
    assert_eq!(costs_with("sys/devices/pci0/numa_node", "0"), [[fact, "echo cpuSet=0-1 >> broker.conf"]]);
}

#[test]
fn a_scheduler_costs_latency_unless_the_disk_rotates() {
    let schedule = |host: &Host| host.write(&format!("{NVME}/queue/scheduler"), "none [bfq]");
    assert_eq!(costs(schedule), [["bfq", "echo none > /sys/block/nvme0n1/queue/scheduler"]]);
    let rotate = |host: &Host| {
        schedule(host);
        host.write(&format!("{NVME}/queue/rotational"), "1");
    };
    assert!(costs(rotate).is_empty());
}

#[test]
fn a_write_cache_is_turned_off_in_the_disk_and_not_in_the_kernel() {
    let found = costs_with(&format!("{NVME}/queue/write_cache"), "write back");
    assert_eq!(found[0][1], "nvme set-feature /dev/nvme0n1 --feature-id=6 --value=0");
}

#[test]
fn a_slow_clock_and_swap_cost_latency() {
    let command = format!("echo tsc > /{CLOCK}/current_clocksource");
    assert_eq!(costs_with(&format!("{CLOCK}/current_clocksource"), "hpet"), [["hpet", &command]]);
    assert_eq!(costs_with("proc/swaps", "Filename Type\n/swap.img file"), [["on, in /swap.img", "swapoff -a"]]);
}

#[test]
fn the_brokers_quota_is_found_in_either_version_of_control_groups() {
    let fact = "the running broker may use 1.5 cores";
    let command = "systemctl set-property 'uringmq@node.service' CPUQuota=";
    assert_eq!(costs_with(&format!("{UNIT}/cpu.max"), "150000 100000"), [[fact, command]]);
    let version_1 = |host: &Host| {
        host.write(&format!("proc/{BROKER}/cgroup"), "0::/\n3:cpu,cpuacct:/it's/unseen");
        host.write("sys/fs/cgroup/cpu/it's/cpu.cfs_quota_us", "75000");
        host.write("sys/fs/cgroup/cpu/it's/cpu.cfs_period_us", "50000");
    };
    assert_eq!(costs(version_1), [[fact, r"echo -1 > '/sys/fs/cgroup/cpu/it'\''s/cpu.cfs_quota_us'"]]);
}

#[test]
fn a_mapped_device_leads_to_each_of_its_disks() {
    let host = Host::tuned();
    host.write("sys/devices/pci1/block/sda/size", "1");
    host.link("sys/devices/virtual/block/md0/slaves/sda", "sys/devices/pci1/block/sda");
    host.link("sys/devices/virtual/block/md0/slaves/nvme0n1p2", &format!("{NVME}/nvme0n1p2"));
    host.link("sys/dev/block/9:0", "sys/devices/virtual/block/md0");
    let disks = disks::of_device(&host.files, "9:0");
    assert_eq!(Vec::from_iter(disks.iter().filter_map(|disk| disk.file_name())), ["nvme0n1", "sda"]);
}

#[test]
fn a_filesystem_with_its_own_device_number_is_found_among_the_mounts() {
    let mounts = "22 27 0:21 / /proc rw - proc proc rw\n30 1 0:33 /@ / rw shared:1 - btrfs /dev/sda2 rw\n";
    assert_eq!(["0:33", "0:21"].map(|numbers| disks::mount_source(mounts, numbers)), [Some("/dev/sda2"), None]);
}
