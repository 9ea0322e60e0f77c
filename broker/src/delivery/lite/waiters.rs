//! Lite pop requests that are waiting for messages (long polling). Runs on shard 0.
use crate::shard::Shard;
use futures_lite::future;
use hashbrown::HashMap;
use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;
use uringmq_base::wake::Event;
use uringmq_proto::headers::lite::PopLiteMessage;

type ByClient = HashMap<String, Vec<Rc<Event>>>;

/// The wake-up events of long-polling lite pops, by group and client.
#[derive(Default)]
pub struct Waiters {
    bells: RefCell<HashMap<String, ByClient>>,
    count: Cell<usize>,
}

impl Waiters {
    /// Wakes the waiting pops of `client`, or of the whole group if `None`.
    pub fn wake(&self, group: &str, client: Option<&str>) {
        let bells = self.bells.borrow();
        let Some(clients) = bells.get(group) else { return };
        match client {
            Some(client) => clients.get(client).into_iter().flatten().for_each(|bell| bell.set()),
            None => clients.values().flatten().for_each(|bell| bell.set()),
        }
    }

    pub(crate) fn are_too_many(&self, shard: &Shard, h: &PopLiteMessage<'_>) -> bool {
        let (config, bells) = (shard.config.borrow(), self.bells.borrow());
        let own = bells.get(h.consumer_group).and_then(|clients| clients.get(h.client_id)).map_or(0, Vec::len);
        self.count.get() >= config.pop_parked_max || own > config.pop_parked_per_line_max
    }

    /// Waits until the client is woken, or at most for `time`.
    pub(crate) async fn wait(&self, shard: &Shard, h: &PopLiteMessage<'_>, time: Duration) {
        let (bell, group, client) = (Rc::new(Event::default()), h.consumer_group, h.client_id);
        self.bells.borrow_mut().entry_ref(group).or_default().entry_ref(client).or_default().push(bell.clone());
        self.count.set(self.count.get() + 1);
        future::or(bell.wait(), shard.sleep(time)).await;
        self.count.set(self.count.get() - 1);
        let mut bells = self.bells.borrow_mut();
        let clients = bells.get_mut(group).expect("put there above");
        let own = clients.get_mut(client).expect("put there above");
        own.retain(|known| !Rc::ptr_eq(known, &bell));
        if own.is_empty() {
            clients.remove(client);
        }
        if clients.is_empty() {
            bells.remove(group);
        }
    }
}
