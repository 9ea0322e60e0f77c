//! A workload of timers, delayed messages, transactions and pops, and the check that each is delivered once.
use crate::common::halves::{self, COMMIT, Half, ROLLBACK};
use crate::common::state::bodies;
use std::collections::BTreeMap;
use uringmq_kit::{Client, Message, Pop, eventually, now_ms, props, stored_topic, wait_for};

/// With one revive queue, POP checkpoints are revived in order. No transaction is checked until the test lowers
/// `transactionTimeOut`.
pub(crate) const SETTINGS: &str = "reviveQueueNum=1\ntransactionTimeOut=600000\ntransactionCheckInterval=200\n\
                            transactionCheckMax=100000";
const COUNT: usize = 8;
const TIMER_STEP_MS: usize = 300;
const INVISIBLE_MS: i64 = 3000;
const PRODUCERS: &str = "producers";
/// The consumer group `ACKING` acknowledges every message, and `SILENT` acknowledges none.
const ACKING: &str = "acking";
const SILENT: &str = "silent";
const LAST: &str = "last";

#[derive(Default)]
pub(crate) struct Deliveries {
    /// The bodies that each topic must get.
    expected: BTreeMap<&'static str, Vec<String>>,
    open: Vec<Half>,
    /// Each popped topic, and whether its messages were acknowledged before they became visible again.
    popped: Vec<(String, bool)>,
}

impl Deliveries {
    pub(crate) fn new(client: &mut Client) -> Self {
        for topic in ["Timers", "Delays", "Commits"] {
            client.create_topic(topic, 1);
        }
        Deliveries::default()
    }

    fn send(&mut self, client: &mut Client, topic: &'static str, property: (&str, &str), body: &str) {
        client.sent(topic, 0, &props(&[property, ("UNIQ_KEY", body)]), body.as_bytes());
        self.expected.entry(topic).or_default().push(body.to_owned());
    }

    fn commit(&mut self, client: &mut Client, half: &Half) {
        halves::end(client, PRODUCERS, half, COMMIT);
        self.expected.entry("Commits").or_default().push(half.key.clone());
    }

    fn pop(&mut self, client: &mut Client) {
        let topic = format!("Popped{}", self.popped.len());
        client.create_topic(&topic, 1);
        client.send_many(&topic, 0, "", COUNT);
        let visible_ms = now_ms() + INVISIBLE_MS;
        let pop = Pop { invisible_ms: INVISIBLE_MS, ..Pop::of(&topic, ACKING) };
        let acknowledged = client.pop_all(&pop, COUNT);
        client.pop_all(&Pop { group: SILENT, ..pop }, COUNT);
        client.ack_each(ACKING, &acknowledged);
        self.popped.push((topic, now_ms() < visible_ms));
    }

    /// Returns when some messages of each kind have just been delivered and others still wait.
    pub(crate) fn run(&mut self, client: &mut Client) {
        let round = self.popped.len();
        let name = |kind: &str, n: usize| format!("{kind}-{round}-{n}");
        for n in 0..COUNT {
            let delay_ms = ((n + 1) * TIMER_STEP_MS).to_string();
            self.send(client, "Timers", ("TIMER_DELAY_MS", &delay_ms), &name("timer", n));
            self.send(client, "Delays", ("DELAY", "1"), &name("early", n));
        }
        wait_for("a delayed message", || bodies(client, "Delays").contains(&name("early", 0)));
        for n in 0..COUNT {
            self.send(client, "Delays", ("DELAY", "1"), &name("late", n));
            let half = halves::send_half(client, "Commits", 0, PRODUCERS, &name("half", n), &[]);
            match n {
                0 => self.open.push(half),
                1 => halves::end(client, PRODUCERS, &half, ROLLBACK),
                _ => self.commit(client, &half),
            }
        }
        self.pop(client);
    }

    /// The transactions that the broker checks although they have ended.
    fn needless_checks(&mut self, client: &mut Client) -> Vec<String> {
        for half in std::mem::take(&mut self.open) {
            self.commit(client, &half);
        }
        halves::send_half(client, "Commits", 0, PRODUCERS, LAST, &[]);
        let mut producer = Client::connect(client.stream.peer_addr().expect("the broker's address"));
        halves::join(&mut producer, PRODUCERS);
        client.update_config("transactionTimeOut=0");
        let checks = std::iter::repeat_with(|| halves::next_check(&mut producer).0.key);
        checks.take(100).take_while(|key| key != LAST).collect()
    }

    /// Asserts that every message was delivered exactly once. It first adds a sentinel of each kind that is due after
    /// all other messages, so any duplicate arrives before the sentinel.
    pub(crate) fn assert_each_once(mut self, client: &mut Client) {
        self.send(client, "Timers", ("TIMER_DELAY_MS", &((COUNT + 1) * TIMER_STEP_MS).to_string()), LAST);
        self.send(client, "Delays", ("DELAY", "1"), LAST);
        self.pop(client);
        let mut faults = Vec::from_iter(self.needless_checks(client).iter().map(|key| format!("{key} is checked")));
        for (topic, expected) in &self.expected {
            faults.extend(miscounted(client, topic, expected));
        }
        let all = Vec::from_iter((0..COUNT).map(|n| n.to_string()));
        for (topic, was_in_time) in self.popped.iter().rev() {
            faults.extend(miscounted(client, &stored_topic("1", SILENT, topic), &all));
            let opaque = client.ask_pop(&Pop::of(topic, ACKING));
            let again = Message::all(&client.answer_to(opaque).body).len();
            if *was_in_time && again > 0 {
                faults.push(format!("{topic}: {again} acknowledged messages are popped again"));
            }
        }
        assert!(faults.is_empty(), "{faults:#?}");
    }
}

/// Waits for the expected bodies. Returns a description of the mismatch unless the topic has exactly these bodies, in
/// any order.
pub(crate) fn miscounted(client: &mut Client, topic: &str, expected: &[String]) -> Option<String> {
    let mut found = Vec::new();
    let has_all = eventually(|| {
        found = bodies(client, topic);
        expected.iter().all(|body| found.contains(body))
    });
    let is_exact = has_all && found.len() == expected.len();
    (!is_exact).then(|| format!("{topic} has [{}], expected [{}]", found.join(" "), expected.join(" ")))
}
