//! Lite pop requests that are waiting for messages (long polling). Runs on shard 0.
//!
//! A wake-up only makes a pop look again, and reaches only those that wait. That loses no message: the client's agenda
//! keeps the queues to check, and `handlers/lite/pop.rs` reads it right before it waits.
use futures_lite::future;
use hashbrown::HashMap;
use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;
use uringmq_base::wake::Event;
use uringmq_broker_shard::Shard;
use uringmq_proto::headers::lite::PopLiteMessage;

type ByClient = HashMap<String, Vec<Rc<Event>>>;

/// The wake-up events of long-polling lite pops, by group and client.
#[derive(Default)]
pub(crate) struct Waiters {
    events: RefCell<HashMap<String, ByClient>>,
    /// The number of pops that wait.
    count: Cell<usize>,
    broadcasts: Cell<u64>,
}

impl Waiters {
    /// Wakes the waiting pops of `client`, or of the whole group if `None`.
    pub(crate) fn wake(&self, group: &str, client: Option<&str>) {
        let events = self.events.borrow();
        let Some(clients) = events.get(group) else { return };
        match client {
            Some(client) => clients.get(client).into_iter().flatten().for_each(|event| event.set()),
            None => clients.values().flatten().for_each(|event| event.set()),
        }
    }

    pub(crate) fn wake_all(&self) {
        self.broadcasts.set(self.broadcasts.get() + 1);
        self.events.borrow().values().flat_map(HashMap::values).flatten().for_each(|event| event.set());
    }

    /// Counts the calls of `wake_all`, so that a pop notices one that came while it was not waiting.
    pub(crate) fn broadcasts(&self) -> u64 {
        self.broadcasts.get()
    }

    pub(crate) fn are_too_many(&self, shard: &Shard, h: &PopLiteMessage<'_>) -> bool {
        let (config, events) = (shard.config.borrow(), self.events.borrow());
        let own = events.get(h.consumer_group).and_then(|clients| clients.get(h.client_id)).map_or(0, Vec::len);
        self.count.get() >= config.pop_parked_max || own > config.pop_parked_per_line_max
    }

    /// Waits until the client is woken, or at most for `time`. The caller must not drop this future early, because only
    /// its end removes the registration.
    pub(crate) async fn wait(&self, shard: &Shard, h: &PopLiteMessage<'_>, time: Duration) {
        let event = Rc::new(Event::default());
        let group = h.consumer_group;
        let client = h.client_id;
        self.events.borrow_mut().entry_ref(group).or_default().entry_ref(client).or_default().push(event.clone());
        self.count.set(self.count.get() + 1);
        future::or(event.wait(), shard.sleep(time)).await;
        self.count.set(self.count.get() - 1);
        let mut events = self.events.borrow_mut();
        let clients = events.get_mut(group).expect("this waiter is registered");
        let own = clients.get_mut(client).expect("this waiter is registered");
        own.retain(|known| !Rc::ptr_eq(known, &event));
        if own.is_empty() {
            clients.remove(client);
        }
        if clients.is_empty() {
            events.remove(group);
        }
    }
}
