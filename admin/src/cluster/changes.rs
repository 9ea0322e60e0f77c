//! Makes one change on several servers.
use super::{Broker, Failure, Outcome};
use serde::Serialize;

/// A server's confirmation of a change.
#[derive(Serialize)]
pub(crate) struct Changed {
    address: String,
    result: &'static str,
    remark: Option<String>,
}

/// Makes a change on each server; `change` returns the server's remark. An error lists the servers already changed.
pub(crate) fn each(servers: &[Broker], change: impl Fn(&str) -> Outcome<Option<String>>) -> Outcome<Vec<Changed>> {
    let mut done: Vec<Changed> = Vec::new();
    for server in servers {
        let remark = change(&server.address).map_err(|failure| {
            let done_on = String::from_iter(done.iter().flat_map(|changed| ["; done on ", changed.address.as_str()]));
            Failure { text: failure.text + &done_on, ..failure }
        })?;
        done.push(Changed { address: server.address.clone(), result: "success", remark });
    }
    Ok(done)
}
