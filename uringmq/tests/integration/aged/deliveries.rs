//! One timer, pop or transaction that still waits does not make a start read those that were settled after it.
//!
//! Most tests leave a few of them waiting among about 12 MiB of *settled* ones, which are delivered, acknowledged or
//! ended. A start that reads much less than that has skipped them.
use crate::common::halves::{COMMIT, HALF, ROLLBACK, end, send_half};
use crate::common::state::bodies;
use crate::common::timers::{TIMER, await_pending_timers};
use crate::common::{Pair, Server};
use uringmq_kit::Clock;
use uringmq_kit::{Client, Pop, now_ms, props, stays, wait_for};
use uringmq_proto::codes::request;
use uringmq_proto::names;
use uringmq_store::timer::timer_check::TimerCheck;

const SETTINGS: &str = "timerPrecisionMs=100\ntimerFlushIntervalMs=50\nflushConsumerOffsetInterval=100\n\
    transactionOpBatchInterval=50\nscrubBytesPerSecond=0\nchannelExpiredTimeout=36000000000\nreviveQueueNum=1\n\
    brokerName=broker-a";
const MIB: u64 = 1 << 20;
const HOUR_MS: i64 = 3_600_000;

fn send_timer(client: &mut Client, topic: &str, delay_ms: i64, body: &[u8]) {
    client.sent(topic, 0, &props(&[("TIMER_DELAY_MS", &delay_ms.to_string())]), body);
}

fn fill(client: &mut Client, bytes: usize) {
    client.sent("Filler", 0, "", &vec![7; bytes]);
}

/// Has the master deliver a timer, and waits until the timer progress of `replica` is well past it.
fn await_timer_progress(master: &mut Client, replica: &mut Client) {
    let offset = await_timer(master);
    let passed_ms = master.pull_all("Probe", 0, offset, 1)[0].store_timestamp_ms + 1000;
    wait_for("the timer progress", || {
        TimerCheck::decode(&replica.call(request::GET_TIMER_CHECK_POINT, &[], b"").body).read_ms > passed_ms
    });
}

/// Returns once a new timer is delivered, which follows the replay of all earlier ones.
fn await_timer(client: &mut Client) -> i64 {
    client.create_topic("Probe", 1);
    let offset = client.bounds("Probe", 0).1;
    send_timer(client, "Probe", 1, b"probe");
    client.await_end("Probe", 0, offset + 1);
    offset
}

/// Includes what the background tasks read just after the start.
#[track_caller]
fn assert_start_reads_less(client: &mut Client, bytes_max: u64) {
    await_timer(client);
    let mut read = 0;
    let holds = stays(|| {
        read = client.statistic("storeBytesRead");
        read < bytes_max
    });
    println!("the start read {read} bytes");
    assert!(holds, "{read} bytes were read");
}

/// Both brokers follow the returned clock.
fn start_pair(name: &str) -> (Pair, Clock) {
    let mut pair = Pair::new(name, SETTINGS, "");
    let clock = pair.master.use_clock();
    pair.slave.through = clock.command_prefix();
    pair.master.start();
    pair.slave.start();
    (pair, clock)
}

/// A new master reads the records of the last seconds in any case, for pop offsets that were not logged.
fn let_time_pass(pair: &Pair, clock: &Clock) {
    clock.elapse(10).unwrap();
    await_timer_progress(&mut pair.master.client(), &mut pair.slave.client());
}

/// Stops both brokers, so that the slave's log needs no recovery, and starts the slave as master.
fn fail_over(pair: &mut Pair) -> Client {
    pair.master.kill();
    assert!(pair.slave.stop().success());
    pair.slave.promote()
}

/// Leaves three timers for `Far` among 12 MiB of delivered ones.
fn send_far_among_delivered(client: &mut Client) {
    client.create_topic("Far", 1);
    client.create_topic("Near", 1);
    for far in ["0", "1", "2"] {
        send_timer(client, "Far", HOUR_MS, far.as_bytes());
        client.send_many("Near", 0, &props(&[("TIMER_DELAY_MS", "1"), ("padding", &"x".repeat(4000))]), 1000);
    }
    client.await_end("Near", 0, 3000);
}

#[test]
fn a_new_master_reads_only_the_timers_that_wait() {
    let (mut pair, clock) = start_pair("aged-timers-election");
    send_far_among_delivered(&mut pair.master.client());
    // The master must find again where the timers of its last run are.
    pair.master.kill_and_start();
    send_timer(&mut pair.master.client(), "Far", HOUR_MS, b"3");
    let_time_pass(&pair, &clock);

    let mut client = fail_over(&mut pair);
    assert_start_reads_less(&mut client, 6 * MIB);
    clock.elapse(3700).unwrap();
    await_timer(&mut client);
    assert_eq!(bodies(&mut client, "Far"), ["0", "1", "2", "3"]);
    assert_eq!(client.bounds("Near", 0).1, 3000);
}

/// The step makes the master copy the date, and deliver the copy. The original lies beside a timer that waits.
#[test]
fn a_new_master_that_skips_a_delivered_copy_does_not_deliver_its_original() {
    let (mut pair, clock) = start_pair("aged-timers-copy");
    let mut client = pair.master.client_with_topic("T", 1);
    client.sent("T", 0, &props(&[("TIMER_DELIVER_MS", &(now_ms() + HOUR_MS).to_string())]), b"date");
    send_timer(&mut client, "T", 2 * HOUR_MS, b"duration");
    await_pending_timers(&mut client, "T", 2);
    clock.set(3700).unwrap();
    client.await_end("T", 0, 1);
    await_timer(&mut client);
    let enqueued = client.bounds(TIMER, 0).1;
    pair.slave.await_saved("stateLog.json", &format!(r#""enqueued":{enqueued},"doneMs""#));

    let mut client = fail_over(&mut pair);
    await_timer(&mut client);
    await_pending_timers(&mut client, "T", 1);
    assert_eq!(bodies(&mut client, "T"), ["date"]);
}

#[test]
fn a_restart_reads_only_the_part_of_the_timer_files_that_is_in_use() {
    let mut server = Server::start("aged-timers-restart", SETTINGS);
    send_far_among_delivered(&mut server.client());
    await_timer_progress(&mut server.client(), &mut server.client());
    assert_start_reads_less(&mut server.restart(), 6 * MIB);
    assert_start_reads_less(&mut server.kill_and_start(), 12 * MIB);
    await_pending_timers(&mut server.client(), "Far", 3);
}

#[test]
fn a_rebuilt_wheel_is_not_read_whole() {
    let mut server = Server::start("aged-timers-rebuilt", SETTINGS);
    send_far_among_delivered(&mut server.client());
    await_timer_progress(&mut server.client(), &mut server.client());
    server.stop();
    std::fs::remove_file(server.store().join("timerwheel")).unwrap();
    await_pending_timers(&mut server.resume(), "Far", 3);
    assert_start_reads_less(&mut server.restart(), 6 * MIB);
    await_pending_timers(&mut server.client(), "Far", 3);
}

#[test]
fn a_new_master_reads_only_the_pops_in_flight() {
    let (mut pair, clock) = start_pair("aged-pops");
    let mut client = pair.master.client_with_topic("T", 1);
    client.send_many("T", 0, "", 1201);
    let one = Pop { count: 1, ..Pop::of("T", "g") };
    let held = client.pop_all(&Pop { invisible_ms: HOUR_MS, ..one }, 1).remove(0);
    for _ in 0..1200 {
        let popped = client.pop_all(&one, 1);
        client.ack_each("g", &popped);
        fill(&mut client, 10_000);
    }
    let revive = names::revive_topic("DefaultCluster");
    let last = client.bounds(&revive, 0).1 - 1;
    let mut slave = pair.slave.client();
    wait_for("the revive progress", || slave.stored_offset("CID_RMQ_SYS_REVIVE_GROUP", &revive, 0) == Some(last));
    let_time_pass(&pair, &clock);

    let mut client = fail_over(&mut pair);
    assert_start_reads_less(&mut client, 6 * MIB);
    client.change_invisible("g", &held, 1);
    assert_eq!(client.pop_all(&one, 1)[0].body(), held.body());
}

#[test]
fn the_search_for_leases_reads_the_timer_queue_about_once() {
    let (mut server, mut client) = Server::start("aged-lease-search", SETTINGS).with_topic("Far", 1);
    client.send_many("Far", 0, &props(&[("TIMER_DELAY_MS", &HOUR_MS.to_string())]), 10_000);
    client.await_end(TIMER, 0, 10_000);
    server.restart();
    let (read, queue_bytes) = (server.logged_number("search_bytes"), 10_000 * 20);
    assert!((queue_bytes / 2..4 * queue_bytes).contains(&read), "{read} bytes were read");
}

#[test]
fn a_transaction_without_a_producer_does_not_keep_ended_ones_unsettled() {
    let settings = format!("{SETTINGS}\ntransactionCheckInterval=100\ntransactionTimeOut=100");
    let (mut server, mut client) = Server::start("aged-transactions", &settings).with_topic("T", 1);
    let open = send_half(&mut client, "T", 0, "p", "open", &[]);
    let padding = "x".repeat(10_000);
    for number in 0..1200 {
        let half = send_half(&mut client, "T", 0, "p", &number.to_string(), &[("padding", &padding)]);
        end(&mut client, "p", &half, ROLLBACK);
    }
    wait_for("the checks to pass the ended", || client.stored_offset(names::TRANS_CONSUMER, HALF, 0) > Some(1000));
    let mut client = server.restart();
    assert_start_reads_less(&mut client, 8 * MIB);
    end(&mut client, "p", &open, COMMIT);
    assert_eq!(bodies(&mut client, "T"), ["open"]);
}

#[test]
fn an_idle_dedup_topic_does_not_make_a_start_scan_earlier_runs() {
    let mut server = Server::stopped("aged-resends", SETTINGS);
    let clock = server.use_clock();
    let mut client = server.resume();
    client.create_topic_with("T", "1", "+dedup.window=60");
    for run in 1..=3 {
        fill(&mut client, 2 * MIB as usize);
        clock.elapse(run * 100).unwrap();
        client = server.restart();
        client.sent("T", 0, &props(&[("UNIQ_KEY", &run.to_string())]), b"waits for the table");
        assert!(
            server.logged_number("scanned_bytes") < 3 * MIB,
            "run {run}: {}",
            server.logged_number("scanned_bytes")
        );
    }
}

#[test]
fn short_runs_within_the_dedup_window_are_scanned_once() {
    let mut server = Server::start("aged-short-runs", SETTINGS);
    let mut client = server.client();
    client.create_topic_with("T", "1", "+dedup.window=3600");
    let send = |client: &mut Client, id: i64| client.sent("T", 0, &props(&[("UNIQ_KEY", &id.to_string())]), b"body");
    for run in 0..3 {
        send(&mut client, run);
        fill(&mut client, 2 * MIB as usize);
        client = server.restart();
        for id in 0..=run {
            assert_eq!(send(&mut client, id).queue_offset, id);
        }
        assert!(
            server.logged_number("scanned_bytes") < 3 * MIB,
            "run {run}: {}",
            server.logged_number("scanned_bytes")
        );
    }
}
