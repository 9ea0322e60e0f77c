//! Makes one change on several servers.
use super::{Broker, Cluster, Failure, Fields, Outcome, no_response};
use serde::Serialize;
use uringmq_config::settings::update;
use uringmq_net::client::Request;
use uringmq_proto::codes::response;

/// A server's confirmation of a change.
#[derive(Serialize)]
pub struct Changed {
    address: String,
    result: &'static str,
    remark: Option<String>,
}

/// Makes a change on each server; `change` returns the server's remark. An error lists the servers already changed.
pub fn each(servers: &[Broker], change: impl Fn(&str) -> Outcome<Option<String>>) -> Outcome<Vec<Changed>> {
    let mut done: Vec<Changed> = Vec::new();
    for server in servers {
        let remark = change(&server.address).map_err(|failure| failure.after(done.iter().map(|it| &it.address)))?;
        // A slave may get the change before its master has passed it on.
        let follows_master = servers[..done.len()].iter().any(|it| it.is_master() && it.name == server.name);
        let remark = if follows_master { remark.and_then(update::after_master) } else { remark };
        done.push(Changed { address: server.address.clone(), result: "success", remark });
    }
    Ok(done)
}

impl Failure {
    /// Adds the servers on which the change was made before it failed.
    pub fn after<'a>(mut self, done: impl Iterator<Item = &'a String>) -> Self {
        self.text.extend(done.flat_map(|server| ["; done on ", server.as_str()]));
        self
    }
}

impl Cluster {
    /// Passes a change of a topic on to every NameServer, also if one of them fails.
    ///
    /// NameServers do not know the brokers' users, so the console signs this as its broker. Call it only after the
    /// brokers have authorized the user's change.
    pub(super) fn update_name_servers(&self, code: i32, ext: &Fields<'_>) -> Outcome<()> {
        let signer = self.transport.credentials().or(self.credentials.as_ref());
        let ext = &self.with_via(code, ext);
        let update =
            |address: &String| match self.exchange(address, |it| it.call(Request { code, ext, body: b"", signer })) {
                Ok(answer) if answer.code == response::SUCCESS => Ok(()),
                Ok(answer) => Err(self.refusal(address, &answer)),
                Err(error) => Err(no_response(address, &error)),
            };
        let outcomes = Vec::from_iter(self.namesrv.iter().map(update));
        outcomes.into_iter().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slave_asks_for_its_master_only_if_that_was_left_out() {
        let remarks = |replicas: &[(&str, i64)], remark: &str| {
            let broker = |&(name, id): &(&str, i64)| Broker { name: name.to_owned(), id, ..Broker::default() };
            let done = each(&Vec::from_iter(replicas.iter().map(broker)), |_| Ok(Some(remark.to_owned())));
            done.unwrap().pop().unwrap().remark
        };
        let asks = update::MASTER_DECIDES;
        assert_eq!(remarks(&[("a", 0), ("a", 1)], asks), None);
        assert_eq!(remarks(&[("a", 0), ("a", 1)], &format!("{asks}; not saved")).unwrap(), "not saved");
        assert_eq!(remarks(&[("a", 0), ("b", 1)], asks).unwrap(), asks);
    }
}
