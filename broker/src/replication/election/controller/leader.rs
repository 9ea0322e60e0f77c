//! Finds the leading controller. All controllers are asked at once, so that a silent one delays nothing.
#![expect(clippy::disallowed_methods, reason = "runs on the agent's threads")]
use super::call::ControllerConnection;
use arc_swap::ArcSwap;
use std::sync::Arc;
use std::time::Duration;
use uringmq_broker_rules::config::HostPort;
use uringmq_proto::codes::request;
use uringmq_proto::command::OwnedCommand;
use uringmq_security::Transport;

/// How long the known leader has to confirm that it leads. A leader that is only slow is found again by [`find`].
const CONFIRMATION_MAX: Duration = Duration::from_secs(1);

/// The controllers that were of no use in the last search. A firewall may keep old connections and refuse new ones, so
/// heartbeats may still reach them.
#[derive(Default)]
pub(super) struct Unusable(ArcSwap<Vec<HostPort>>);

impl Unusable {
    pub(crate) fn contains(&self, at: &HostPort) -> bool {
        self.0.load().contains(at)
    }

    fn record(&self, at: &HostPort, has_responded: bool, listed: &[HostPort]) {
        self.0.rcu(|before| {
            let is_unusable = |one: &&HostPort| if *one == at { !has_responded } else { before.contains(one) };
            Vec::from_iter(listed.iter().filter(is_unusable).cloned())
        });
    }
}

fn leads(metadata: &OwnedCommand) -> bool {
    metadata.get("isLeader") == Some("true")
}

/// Whether the controller at the other end still responds as the leader.
pub(super) fn still_leads(conn: &mut ControllerConnection) -> bool {
    conn.call_within(request::CONTROLLER_GET_METADATA_INFO, CONFIRMATION_MAX).is_ok_and(|metadata| leads(&metadata))
}

/// Connects to the leader. The error says what each controller responded.
pub(super) fn find(
    transport: &Arc<Transport>,
    controllers: &[HostPort],
    unusable: &Arc<Unusable>,
) -> Result<ControllerConnection, String> {
    let (sender, outcomes) = flume::bounded(controllers.len());
    for (index, at) in controllers.iter().enumerate() {
        let (transport, sender, at, listed) = (transport.clone(), sender.clone(), at.clone(), controllers.to_vec());
        let unusable = unusable.clone();
        // The thread ends within the connection's timeouts. Nobody waits for it once another has found the leader.
        let ask = move || drop(sender.send((index, find_through(&transport, &at, &listed, &unusable))));
        let thread = std::thread::Builder::new().name("controllers".to_owned());
        thread.spawn(ask).map_err(|error| format!("failed to start a thread: {error}"))?;
    }
    drop(sender);
    let mut reasons = vec![String::new(); controllers.len()];
    while let Ok((index, outcome)) = outcomes.recv() {
        match outcome {
            Ok(conn) => return Ok(conn),
            Err(why) => reasons[index] = why,
        }
    }
    Err(if reasons.is_empty() { "controllerAddr has no address".to_owned() } else { reasons.join("; ") })
}

/// Asks one controller, and then the leader that it names, unless that is `listed` and so is asked anyway.
fn find_through(
    transport: &Arc<Transport>,
    at: &HostPort,
    listed: &[HostPort],
    unusable: &Unusable,
) -> Result<ControllerConnection, String> {
    let asked = ask(transport, at);
    unusable.record(at, asked.is_ok(), listed);
    let (conn, metadata) = asked?;
    if leads(&metadata) {
        return Ok(conn);
    }
    let named = metadata.get("controllerLeaderAddress").unwrap_or_default();
    if named.is_empty() {
        return Err(format!("{at}: no known leader"));
    }
    let leader: HostPort = named.parse().map_err(|error| format!("{named}: {error}"))?;
    if !listed.contains(&leader) {
        let (conn, metadata) = ask(transport, &leader)?;
        if leads(&metadata) {
            return Ok(conn);
        }
    }
    Err(format!("{at}: follows {leader}"))
}

fn ask(transport: &Arc<Transport>, at: &HostPort) -> Result<(ControllerConnection, OwnedCommand), String> {
    let mut conn = ControllerConnection::connect(transport, at).map_err(|error| format!("{at}: {error}"))?;
    let metadata =
        conn.call(request::CONTROLLER_GET_METADATA_INFO, &[], &[]).map_err(|error| format!("{at}: {error}"))?;
    Ok((conn, metadata))
}
