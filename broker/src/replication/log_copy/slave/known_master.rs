//! Finds the ports of a slave's master, and checks that this master belongs to the slave's group (`master_identity.rs`,
//! `greeting.rs`). The log comes from its *HA port*, and all other requests go to its *broker port*.
use super::{Ended, registered_master, switch};
use crate::control::registration::Master;
use crate::control::registration::resolve::look_up;
use crate::replication::log_copy::LogCopy;
use crate::replication::log_copy::greeting;
use crate::replication::peers::link::Link;
use crate::replication::peers::{calls, master_identity};
use std::rc::Rc;
use std::time::Duration;
use uringmq_broker_rules::config::HostPort;
use uringmq_broker_shard::Shard;
use uringmq_proto::body::identity::GroupIdentity;
use uringmq_proto::codes::request;
use uringmq_remoting::connection::Conns;

/// A master that this slave has accepted.
pub(super) struct KnownMaster {
    pub ha_address: String,
    broker_address: Option<String>,
    /// Whether it responds to the greeting on its HA port.
    greets: bool,
}

impl KnownMaster {
    /// `name` is the master's broker address in controller mode, and otherwise its HA address. Fails if the master
    /// belongs to another group.
    pub(crate) async fn identify(log_copy: &LogCopy, name: &str) -> Result<Self, Ended> {
        let named = ask_group(log_copy, name).await?;
        if let Some((address, group)) = &named {
            master_identity::check(&log_copy.shard, address, group).await?;
        }
        let (broker_address, group) = named.unzip();
        master_identity::report_accepted(&log_copy.shard, group.as_ref());
        // A master that has a group id also knows the greeting.
        let greets = group.is_some_and(|group| group.id.is_some());
        let ha_address = match switch(log_copy) {
            Some(_) => ha_address(log_copy, name).await?,
            None => name.to_owned(),
        };
        Ok(KnownMaster { ha_address, broker_address, greets })
    }

    /// Connects to the HA port. If the master greets, checks that this port belongs to the group too.
    pub(crate) async fn open_link(&self, shard: &Shard) -> Result<Link, Ended> {
        let link = connect(shard, &self.ha_address).await?;
        if self.greets {
            greeting::check_master(shard, &link).await?;
        }
        shard.findings.clear(greeting::HA_ADDRESS_FINDING);
        Ok(link)
    }

    /// Both addresses: as the NameServers have reported them, or else as the master has named them itself. `None` only
    /// with `haMasterAddress`, for a master without the greeting, until a NameServer has responded.
    pub(crate) async fn addresses(&self, log_copy: &LogCopy) -> Option<Master> {
        let named_by_itself = || Some(Master { ha: self.ha_address.clone(), broker: self.broker_address.clone()? });
        registered_master(log_copy).await.or_else(named_by_itself)
    }
}

/// Returns the address of the master's broker port, and the group that it names, or `None` if either is unknown.
/// If `master` is `haMasterAddress`, the HA port itself is asked first, because the
/// NameServers may know another master or none.
async fn ask_group(log_copy: &LogCopy, master: &str) -> Result<Option<(String, GroupIdentity)>, Ended> {
    let shard = &log_copy.shard;
    if switch(log_copy).is_none()
        && !shard.config().ha_master_address.is_empty()
        && let Some(greeting) = greeting::probe(shard, connect(shard, master).await?).await?
    {
        return Ok(Some((greeting.address, greeting.group)));
    }
    let address = match switch(log_copy) {
        Some(_) => Some(master.to_owned()),
        None => registered_master(log_copy).await.map(|named| named.broker),
    };
    let Some(address) = address else { return Ok(None) };
    Ok(master_identity::ask(&log_copy.shard, &address).await?.map(|group| (address, group)))
}

/// Queries the HA address of the broker at `master` (`EXCHANGE_BROKER_HA_INFO`), and makes that broker the source for
/// metadata sync.
async fn ha_address(log_copy: &LogCopy, master: &str) -> Result<String, Ended> {
    let conns = Rc::new(Conns::default());
    let asked = async {
        let conn = calls::connect(&log_copy.shard, &conns, master).await?;
        calls::call(&conn, request::EXCHANGE_BROKER_HA_INFO, &[]).await
    };
    let asked = asked.await;
    conns.close_all("asked");
    let no_address = |why: String| Ended::NoAddress(master.to_owned(), why);
    let answer = asked.map_err(|e| no_address(e.to_string()))?;
    let ha = answer.get("masterHaAddress").filter(|text| !text.is_empty());
    let ha = ha.ok_or_else(|| no_address("no masterHaAddress; it may not be the master yet".into()))?.to_owned();
    let named = Master { ha: ha.clone(), broker: master.to_owned() };
    log_copy
        .control
        .run(|control| async move { control.registration.set_master(named) })
        .await
        .ok_or(Ended::Stopping)?;
    Ok(ha)
}

async fn connect(shard: &Shard, master: &str) -> Result<Link, Ended> {
    let config = shard.config();
    let at = master.parse::<HostPort>().map_err(|error| Ended::Resolve(master.to_owned(), error.to_string()))?;
    let found = look_up(&at).await.map_err(|error| Ended::Resolve(master.to_owned(), error.to_string()))?;
    let limit = Duration::from_millis(config.connect_timeout_ms);
    let link = found.try_each(|address| Link::connect(address, limit)).await?;
    let reached = link.peer;
    match link.secure_as_slave(&config.transport).await {
        // The master may still be open.
        Err(_) if config.transport.is_being_secured() => Ok(Link::connect(reached, limit).await?),
        secured => Ok(secured?),
    }
}
