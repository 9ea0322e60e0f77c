//! What real servers have and a small virtual machine lacks: transient I/O errors, btrfs, hundreds of CPUs, and IPv6.
//!
//! `needs::tampering` runs the server under strace, which makes the listed system calls fail or lie. Each `needs`
//! function reports the test as skipped if the machine lacks something, and the test then returns.
use crate::common::findings::finding;
use crate::common::http::Http;
use crate::common::isolated::{is_isolated, run};
use crate::common::tool::Run;
use crate::common::{Node, Server, needs, test_dir, uringmq};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, TcpStream};
use uringmq_kit::{Client, Pull, eventually, free_port};

const HTTP: &str = "metricsExporterType=PROM";

#[test]
fn reads_writes_and_syncs_are_repeated_after_eagain_and_eintr() {
    for error in ["EAGAIN", "EINTR"] {
        // `when=3+3` fails every third call, from the third on, because the dynamic loader's two reads must succeed.
        let calls = "pread64,pwrite64,fdatasync";
        let Some(through) = needs::tampering(calls, &format!("-e inject={calls}:error={error}:when=3+3")) else {
            return;
        };
        let mut server =
            Server::start_through(through, "servers-transient", "ioBackend=epoll\nflushDiskType=SYNC_FLUSH");
        let mut client = server.client();
        (0..40).for_each(|n| drop(client.sent("T", 0, "", &[n; 1000])));
        assert_eq!(server.kill_and_start().pull_all("T", 0, 0, 40).len(), 40, "{error}");
    }
}

#[test]
fn a_broker_whose_writes_have_stopped_fails_its_health_check() {
    let settings = format!("ioBackend=epoll\nmappedFileSizeCommitLog=1048576\ndiskStallTimeoutMillis=0\n{HTTP}");
    let mut server = Server::stopped("servers-stopped", &settings);
    let segment = server.store().join("commitlog/00000000000001048576");
    let Some(through) =
        needs::tampering("fdatasync", &format!("-P {} -e inject=fdatasync:error=EIO", segment.display()))
    else {
        return;
    };
    server.through = through;
    server.start_stopped();
    let http = Http::of(&server);
    assert_eq!(http.get("/healthz").0, 200);
    // The second message lies in the segment that cannot be synced.
    let mut client = server.client();
    (0..2).for_each(|_| drop(client.send("T", 0, "", &vec![1; 700_000])));
    assert!(eventually(|| http.get("/healthz").0 == 503), "{}", server.log());
    for path in ["/healthz", "/readyz"] {
        assert!(http.get(path).1.contains("writes are stopped until a restart"), "{path}");
    }
}

/// Renames fail between subvolumes, although they are on one mount.
#[test]
fn a_commit_log_can_move_into_a_btrfs_subvolume() {
    if !(needs::root("mount a btrfs image") && needs::tools(&["mkfs.btrfs", "btrfs"])) {
        return;
    }
    let mut server = Server::stopped("servers-btrfs", "mappedFileSizeCommitLog=1048576");
    let script = "truncate -s 300M image; mkfs.btrfs -q image; mkdir -p store; mount -o loop image store; \
                  mkdir store/commitlog-next; btrfs subvolume create store/commitlog > /dev/null";
    let Some(mounted) = needs::mounts(script) else { return };
    server.through = mounted;
    server.start_stopped();
    let mut client = server.client();
    (0..30).for_each(|n| drop(client.sent("T", 0, "", &[n; 100_000])));
    assert_eq!(client.pull_all("T", 0, 0, 30).len(), 30);
    assert!(finding(server.broker, "filesystem").contains("is on btrfs"));
}

/// A wrapper under which the kernel seems to have 256 CPUs and no control groups, apart from what `script` adds.
fn host_with_256_cpus(script: &str) -> Option<Vec<String>> {
    // Two sockets with 64 cores each, and two threads in each core. glommio would panic at the package id.
    let describe = "mount -t tmpfs none /sys/fs/cgroup; mount -t tmpfs none /sys/devices/system; (cd /sys/devices/system; \
        mkdir -p node/node0 node/node1 $(seq -f cpu/cpu%g/topology 0 255); echo 0-255 | tee cpu/online > cpu/possible; \
        echo 0-1 > node/online; echo 0-127 > node/node0/cpulist; echo 128-255 > node/node1/cpulist; \
        for n in $(seq 0 255); do echo $((n / 2 * 2))-$((n / 2 * 2 + 1)) > cpu/cpu$n/topology/thread_siblings_list; \
        echo -1 > cpu/cpu$n/topology/physical_package_id; done)";
    let mask = "ff".repeat(32);
    let lies =
        format!("-e inject=sched_getaffinity:retval=32:poke_exit=@arg3={mask} -e inject=sched_setaffinity:retval=0");
    let mounted = needs::mounts(&format!("{describe}; {script}"))?;
    let lying = needs::tampering("sched_getaffinity,sched_setaffinity", &lies)?;
    Some([mounted, lying].concat())
}

#[test]
fn on_256_cpus_the_default_broker_stays_under_its_memory_ceiling() {
    const CEILING_BYTES: u64 = 256 << 20;
    let Some(large_host) = host_with_256_cpus("true") else { return };
    let settings = format!("shards=0\nmemoryLimitBytes={CEILING_BYTES}");
    let server = Server::start_through(large_host, "servers-many-cpus", &settings);
    let log = server.log();
    let cores = log.split_once("cores=[").and_then(|(_, rest)| rest.split_once(']')).expect(&log).0;
    // The log lists the shards' CPUs. They must be on 8 different cores, with two CPUs each, of one socket with 64.
    let cores = Vec::from_iter(cores.split(", ").map(|cpu| cpu.parse::<usize>().unwrap() / 2));
    assert_eq!(std::collections::BTreeSet::from_iter(&cores).len(), 8, "{log}");
    assert!(cores.len() == 8 && cores.iter().all(|core| core / 64 == cores[0] / 64), "{log}");

    let mut clients = Vec::from_iter((0..16).map(|_| server.client()));
    for round in 0..6 {
        for topic in 0..1000 {
            clients[(topic + round) % 16].sent(&format!("T{topic}"), round as i32 % 4, "", &[7; 1000]);
        }
    }
    let peak_bytes = server.memory_kib("VmHWM") << 10;
    println!("peak of {} MiB", peak_bytes >> 20);
    assert!(peak_bytes < CEILING_BYTES, "{peak_bytes}");
}

#[test]
fn the_gateways_threads_follow_a_cpu_quota() {
    // Six CPUs, in the files of both versions of control groups.
    let quota = "for group in $(cut -d: -f3 /proc/self/cgroup); do mkdir -p /sys/fs/cgroup/$group /sys/fs/cgroup/cpu/$group; done; \
        (cd /sys/fs/cgroup; touch cgroup.controllers; echo 600000 100000 > cpu.max; \
        echo 600000 > cpu/cpu.cfs_quota_us; echo 100000 > cpu/cpu.cfs_period_us)";
    let Some(large_host) = host_with_256_cpus(quota) else { return };
    let server = Server::start_through(large_host, "servers-quota", &format!("grpcPort={}", free_port()));
    let gateway_threads = || {
        let threads = std::fs::read_dir(format!("/proc/{}/task", server.pid())).unwrap();
        let names = threads.filter_map(|thread| std::fs::read_to_string(thread.ok()?.path().join("comm")).ok());
        names.filter(|name| name == "grpc\n").count()
    };
    // By default the gateway has one thread for every two CPUs of the quota.
    assert!(eventually(|| gateway_threads() == 3), "{}", gateway_threads());
}

#[test]
fn a_reader_is_sent_to_a_slave_by_the_cgroups_memory_limit() {
    // 256 MiB, in the files of both versions of control groups. 1 % of that is less than the log of this test.
    let limit = "mount -t tmpfs none /sys/fs/cgroup; mkdir /sys/fs/cgroup/memory; \
        echo 268435456 | tee /sys/fs/cgroup/memory.max > /sys/fs/cgroup/memory/memory.limit_in_bytes";
    let Some(container) = needs::mounts(limit) else { return };
    let server =
        Server::start_through(container, "servers-memory", "accessMessageInMemoryMaxRatio=1\nslaveReadEnable=true");
    let mut client = server.client_with_topic("T", 1);
    for _ in 0..4 {
        client.sent("T", 0, "", &vec![7; 1 << 20]);
    }
    let suggested = [0, 3].map(|offset| {
        let pull = client.ask_pull(&Pull::at("T", 0, offset));
        client.answer_to(pull).get("suggestWhichBrokerId").map(str::to_owned)
    });
    assert_eq!(suggested, ["1", "0"].map(|id| Some(id.to_owned())));
}

#[test]
fn the_default_address_is_the_source_of_the_default_route() {
    if !is_isolated("faults::servers::the_default_address_is_the_source_of_the_default_route") {
        return;
    }
    let ip = |line: &str| run(&Vec::from_iter(["ip"].into_iter().chain(line.split(' '))));
    ip("link add first type veth peer name second");
    let conf = test_dir("faults-default-route").join("broker.conf");
    std::fs::write(&conf, "bindAddress=0.0.0.0").unwrap();
    let networks = [("first", "10.1.0"), ("second", "10.2.0")];
    for (link, network) in networks {
        ip(&format!("address add {network}.5/24 dev {link}"));
        ip(&format!("link set {link} up"));
    }
    for (link, network) in networks {
        ip(&format!("route replace default via {network}.1 dev {link}"));
        let printed = uringmq().args(["broker", "-p", "-c"]).arg(&conf).run().said();
        for key in ["brokerIP1", "brokerIP2"] {
            assert!(printed.contains(&format!("{key}={network}.5")), "{link}: {printed}");
        }
    }
}

#[test]
fn every_port_takes_both_families_by_default() {
    if !is_isolated("faults::servers::every_port_takes_both_families_by_default") {
        return;
    }
    let [grpc, ha] = [free_port(), free_port()];
    let settings = format!("bindAddress=0.0.0.0\nbrokerIP1=::1\ngrpcPort={grpc}\nhaListenPort={ha}\n{HTTP}");
    let server = Server::start("servers-families", &(settings + "\nmetricsPromExporterHost=0.0.0.0"));
    let controller =
        Node::controller(test_dir("servers-families-controller"), 0, &[free_port()], "bindAddress=0.0.0.0");
    let controller = controller.started();
    let broker = server.broker.port();
    // A broker also listens two ports below its own, on what RocketMQ calls the VIP channel.
    let ports =
        [broker, broker - 2, server.namesrv.port(), grpc, ha, Http::of(&server).addr.port(), controller.addr.port()];
    for (queue, ip) in [IpAddr::from(Ipv4Addr::LOCALHOST), Ipv6Addr::LOCALHOST.into()].into_iter().enumerate() {
        for port in ports {
            assert!(TcpStream::connect((ip, port)).is_ok(), "{ip} port {port} of {ports:?}");
        }
        let mut client = Client::connect((ip, broker).into());
        client.sent("T", queue as i32, "", b"x");
        assert_eq!(client.pull_all("T", queue as i32, 0, 1)[0].born_host.ip(), ip);
    }
}
