//! Verifies every configuration key that is declared to take effect immediately. Each probe observes a running server,
//! changes one key by request, and observes the difference without a restart.
use crate::common::disk::Disk;
use crate::common::{Process, test_dir};
use std::cell::Cell;
use std::collections::BTreeSet;
use uringmq_config::settings::key::Effect;
use uringmq_config::settings::listed::Listed;
use uringmq_kit::Client;
use uringmq_proto::codes::{request, response};

/// The code of the request that updates the configuration, for each kind of server.
const BROKER: i32 = request::UPDATE_BROKER_CONFIG;
const NAMESRV: i32 = request::UPDATE_NAMESRV_CONFIG;
const CONTROLLER: i32 = request::UPDATE_CONTROLLER_CONFIG;

/// The configuration key under test.
pub(crate) struct Key {
    name: &'static str,
    request: i32,
    was_set: Cell<bool>,
}

impl Key {
    fn probe(name: &'static str, request: i32, probe: fn(&Key)) {
        let key = Key { name, request, was_set: Cell::new(false) };
        probe(&key);
        assert!(key.was_set.get(), "the probe never changed {name}");
    }

    /// A name for the probe's directory.
    pub(crate) fn dir(&self) -> String {
        format!("immediate-{}-{}", self.request, self.name)
    }

    /// Mounts a small filesystem for the probe. Returns `None` if the probe is skipped, in which case it need not set
    /// its key.
    pub(crate) fn disk(&self) -> Option<Disk> {
        let disk = Disk::mount(&test_dir(&format!("{}-disk", self.dir())));
        if disk.is_none() {
            self.was_set.set(true);
        }
        disk
    }

    /// Changes the key on the server that `client` is connected to.
    pub(crate) fn set(&self, client: &mut Client, value: &str) {
        client.ok(self.request, &[], format!("{}={value}", self.name).as_bytes());
        self.was_set.set(true);
    }
}

/// Probes `logLevel`. Every server logs "configuration updated" at INFO level after it has applied an update.
fn follows_log_level(key: &Key, server: &Process, client: &mut Client) {
    let updates = || server.log().matches("configuration updated").count();
    key.set(client, "warn");
    assert_eq!(updates(), 0);
    assert_ne!(client.call(key.request, &[], b"logLevel=loud").code, response::SUCCESS);
    key.set(client, "error,uringmq=info");
    assert_eq!(updates(), 1);
}

/// Generates a test for each `function => "key"` entry, and lists the keys in `KEYS`.
macro_rules! probes {
    ($request:ident: $($probe:ident => $key:literal,)*) => {
        pub(crate) const KEYS: &[&str] = &[$($key),*];

        mod takes_effect {
            $(
                #[test]
                fn $probe() {
                    crate::immediate::Key::probe($key, crate::immediate::$request, super::$probe);
                }
            )*
        }
    };
}

mod cluster;
mod limits;
mod single;
mod store;

#[test]
fn every_immediate_key_has_a_probe() {
    fn immediate<C: Listed>() -> BTreeSet<&'static str> {
        C::keys().iter().filter(|key| key.effect == Effect::AtOnce).map(|key| key.name).collect()
    }
    let broker = [single::KEYS, store::KEYS, cluster::KEYS, &[limits::KEYS]].concat().concat();
    assert_eq!(immediate::<uringmq_broker_rules::config::BrokerConfig>(), BTreeSet::from_iter(broker));
    assert_eq!(immediate::<uringmq_namesrv::NamesrvConfig>(), cluster::NAMESRV_KEYS.iter().copied().collect());
    assert_eq!(immediate::<uringmq_controller::ControllerConfig>(), cluster::CONTROLLER_KEYS.iter().copied().collect());
}
