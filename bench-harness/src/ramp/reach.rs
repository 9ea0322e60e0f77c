//! Reaches the broker of a ramp as `uringmq admin` reaches a cluster: by its options or its profile, and through the
//! NameServers.
use crate::support::error::BenchError;
use crate::support::login::Identity;
use uringmq_admin::cluster::Broker;
use uringmq_cli::{ClusterOptions, Error, Server};

const BROKER_DEFAULT: &str = "127.0.0.1:10911";
pub(super) const NAMESRV_HELP: &str = "The NameServers, which list the master";
pub(super) const TLS_HELP: &str = "Connect by TLS; without --tls-ca, verify the servers with the system's CAs, or \
                                   accept any certificate if there is neither a user nor a NameServer";

/// Makes all connections of this process use the TLS settings and the user of `options`. Returns the broker's address,
/// which is `named` if `--broker` was given.
pub(super) fn log_in_and_find_broker(options: &ClusterOptions, named: Option<&str>) -> Result<String, BenchError> {
    let failed = |error: Error| BenchError::Process(error.to_string());
    // A ramp overloads its broker, so neither the environment nor the default profile may choose it.
    let asks_name_servers = named.is_none() && options.names_cluster();
    let server = if asks_name_servers { Server::NotNamed } else { Server::Named };
    let connection = options.completed(server).map_err(failed)?;
    let direct = named.unwrap_or(BROKER_DEFAULT);
    if connection.namesrv_addr.is_none() && connection.is_anonymous_tls() {
        // As for the other loads. Nothing is signed, so an impostor learns nothing.
        Identity::unverified(None, true)?.adopt();
        return Ok(direct.to_owned());
    }
    // Without a NameServer, a certificate must be valid for the broker's own host.
    let cluster = connection.client(Some(direct)).map_err(failed)?;
    Identity::of(cluster.signing_transport()).adopt();
    if !asks_name_servers || connection.namesrv_addr.is_none() {
        return Ok(direct.to_owned());
    }
    let brokers = cluster.brokers().map_err(|failure| BenchError::Process(failure.text))?;
    let master = only_master(&brokers).map_err(BenchError::Process)?;
    eprintln!("The load goes to {}, the master of {}.", master.address, master.name);
    Ok(master.address.clone())
}

fn only_master(brokers: &[Broker]) -> Result<&Broker, String> {
    let masters = Vec::from_iter(brokers.iter().filter(|broker| broker.is_master()));
    match masters[..] {
        [only] => Ok(only),
        [] => Err("the NameServers list no master".to_owned()),
        _ => {
            let list = Vec::from_iter(masters.iter().map(|master| format!("{} ({})", master.address, master.name)));
            Err(format!("the NameServers list several masters; choose one with --broker: {}", list.join(", ")))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn replica(name: &str, id: i64) -> Broker {
        Broker { name: name.to_owned(), id, address: format!("{name}{id}:1"), ..Broker::default() }
    }

    #[test]
    fn the_load_goes_to_the_master_if_there_is_exactly_one() {
        assert_eq!(only_master(&[replica("a", 2), replica("a", 0), replica("b", 1)]).unwrap().address, "a0:1");
        assert_eq!(only_master(&[replica("a", 1)]).unwrap_err(), "the NameServers list no master");
        let several = only_master(&[replica("a", 0), replica("b", 0)]).unwrap_err();
        assert!(several.ends_with("--broker: a0:1 (a), b0:1 (b)"), "{several}");
    }
}
