//! The transport between controllers. openraft's messages travel as JSON bodies of remoting frames on the port that
//! brokers also use, as Apache's controllers do with their own messages. The request codes are specific to UringMQ, so
//! other controller implementations reject them as unknown.
use super::chunks::{self, CHUNK_BYTES, Chunk, Partial, Refusal};
use super::machine::{Applied, Snapshot};
use super::pool::Pool;
use super::{Raft, Types, Vote};
use crate::ControllerError;
use crate::peers::Peers;
use openraft::async_runtime::WatchReceiver;
use openraft::errors::{NetworkError, RPCError, RaftError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{Backoff, RPCOption, RaftNetworkFactory, RaftNetworkV2};
use openraft::raft::{AppendEntriesRequest, AppendError, AppendResult, SnapshotResponse, VoteRequest, VoteResponse};
use openraft::{BasicNode, OptionalSend};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::io;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use uringmq_net::client::Request;
use uringmq_net::tokio::{Client, connect_peer};
use uringmq_proto::codes::response;
use uringmq_proto::command::Command;
use uringmq_proto::headers::{Header, HeaderError};
use uringmq_security::Transport;
use uringmq_security::tls::Purpose;

/// The request code of Raft's `AppendEntries`, which carries log entries and the leader's heartbeats.
pub const APPEND: i32 = 61_001;
pub(crate) const VOTE: i32 = 61_002;
pub(crate) const SNAPSHOT: i32 = 61_003;
/// The request code with which a controller whose directory is empty fetches a peer's Raft log and snapshot.
pub(crate) const HISTORY: i32 = 61_004;
/// The request code with which a controller asks whether a peer can take part in a membership change, or what it hears.
pub(crate) const STATUS: i32 = 61_005;
/// The request code with which a starting controller asks which entry it has last acknowledged to this peer.
pub(crate) const ACKNOWLEDGED: i32 = 61_006;

/// The pause between attempts to contact an unreachable peer.
const RETRY_INTERVAL: Duration = Duration::from_millis(300);
/// How long a call may take, also after its caller has stopped waiting.
const CALL_MAX: Duration = Duration::from_secs(5);

/// The header that names a Raft message's addressee, so that a message misdirected by a wrong configured address is
/// rejected.
#[derive(Clone, Debug)]
pub(crate) struct ToPeer<'c> {
    pub group: &'c str,
    pub to: i64,
}

impl ToPeer<'_> {
    /// Refuses a message that is not for controller `number` of `group`.
    pub(crate) fn check(&self, group: &str, number: u64) -> Result<(), ControllerError> {
        if self.group == group && self.to == number as i64 {
            Ok(())
        } else {
            Err(ControllerError::Astray { group: self.group.to_owned(), to: self.to })
        }
    }
}

impl<'c> Header<'c> for ToPeer<'c> {
    fn decode(cmd: &'c Command<'_>) -> Result<Self, HeaderError> {
        let group = cmd.ext.get("group").ok_or(HeaderError::Missing("group"))?;
        let to = cmd.ext.get("to").and_then(|text| text.parse().ok()).ok_or(HeaderError::Missing("to"))?;
        Ok(ToPeer { group, to })
    }
}

/// The response to `APPEND`. It leaves out the log ids, which the leader knows from its request.
#[derive(Serialize, Deserialize)]
enum Appended {
    Success,
    Conflict,
    HigherVote(Vote),
}

impl Appended {
    fn of(result: AppendResult<Types>) -> Self {
        match result {
            Ok(_) => Appended::Success,
            Err(AppendError::Conflict { .. }) => Appended::Conflict,
            Err(AppendError::HigherVote(vote)) => Appended::HigherVote(vote),
        }
    }
}

/// Passes a peer's Raft message to this node, and returns the response body.
///
/// # Errors
/// Fails if the request body cannot be parsed.
pub(crate) async fn receive(
    raft: &Raft,
    partial: &Mutex<Partial>,
    code: i32,
    body: &[u8],
) -> Result<Vec<u8>, serde_json::Error> {
    match code {
        APPEND => serde_json::to_vec(&raft.append_entries(serde_json::from_slice(body)?).await.map(Appended::of)),
        VOTE => serde_json::to_vec(&raft.vote(serde_json::from_slice(body)?).await),
        ACKNOWLEDGED => {
            let number: u64 = serde_json::from_slice(body)?;
            let matched = raft.metrics().borrow_watched().replication.as_ref().and_then(|all| *all.get(&number)?);
            serde_json::to_vec(&matched)
        }
        _ => serde_json::to_vec(&receive_chunk(raft, partial, serde_json::from_slice(body)?).await),
    }
}

async fn receive_chunk(
    raft: &Raft,
    partial: &Mutex<Partial>,
    chunk: Chunk,
) -> Result<SnapshotResponse<Types>, RaftError<Types, Refusal>> {
    let leader_vote = chunk.vote;
    let own_vote = raft.with_raft_state(|state| *state.vote_ref()).await?;
    // A former leader must not disturb the transfer of the present one.
    if leader_vote < own_vote {
        return Ok(SnapshotResponse::new(own_vote));
    }
    let whole = partial.lock().expect("a panic ends the process").add(chunk).map_err(RaftError::APIError)?;
    match whole {
        Some(snapshot) => Ok(raft.install_full_snapshot(leader_vote, snapshot).await?),
        None => Ok(SnapshotResponse::new(own_vote)),
    }
}

/// Creates openraft's clients for the other controllers.
#[derive(Clone, Debug)]
pub(crate) struct Network {
    pub group: String,
    pub peers: Peers,
    pub transport: Arc<Transport>,
    pub pool: Arc<Pool>,
}

impl RaftNetworkFactory<Types> for Network {
    type Network = PeerClient;

    /// A configured address overrides the one in the log.
    async fn new_client(&mut self, target: u64, node: &BasicNode) -> PeerClient {
        let address = self.peers.address(target).unwrap_or(&node.addr).to_owned();
        PeerClient {
            target,
            address,
            group: self.group.clone(),
            pool: self.pool.clone(),
            transport: self.transport.clone(),
        }
    }
}

/// A client for one other controller.
#[derive(Clone, Debug)]
pub(crate) struct PeerClient {
    target: u64,
    address: String,
    group: String,
    pool: Arc<Pool>,
    transport: Arc<Transport>,
}

/// openraft pauses before each retry only if the error is `Unreachable`.
fn rpc_error(error: io::Error) -> RPCError<Types> {
    match error.kind() {
        io::ErrorKind::ConnectionRefused => RPCError::Unreachable(Unreachable::new(&error)),
        _ => RPCError::Network(NetworkError::new(&error)),
    }
}

impl PeerClient {
    pub(crate) fn new(target: u64, address: String, group: String, transport: Arc<Transport>) -> Self {
        PeerClient { target, address, group, pool: Arc::default(), transport }
    }

    pub(crate) fn address(&self) -> &str {
        &self.address
    }

    /// Sends one request on a new connection, and decodes the JSON response.
    pub(crate) async fn call<Q: Serialize, A: DeserializeOwned>(&mut self, code: i32, request: &Q) -> io::Result<A> {
        let mut client = self.connect().await?;
        Ok(serde_json::from_slice(&self.exchange(&mut client, code, &serde_json::to_vec(request)?).await?)?)
    }

    /// Sends one of openraft's requests. openraft would wait for the response without a limit, and meanwhile send this
    /// peer no further heartbeat.
    async fn ask<Q: Serialize, A: DeserializeOwned>(
        &self,
        code: i32,
        request: &Q,
        option: &RPCOption,
    ) -> io::Result<A> {
        // The task outlasts the timeout, so that a connection that opens slowly still reaches the pool.
        let call = tokio::spawn(self.clone().call_logged(code, serde_json::to_vec(request)?));
        let body = tokio::time::timeout(option.hard_ttl(), call).await???;
        let response: Result<A, serde_json::Value> = serde_json::from_slice(&body)?;
        response.map_err(|refusal| io::Error::new(io::ErrorKind::ConnectionRefused, refusal.to_string()))
    }

    async fn send_snapshot(
        &self,
        vote: Vote,
        snapshot: Snapshot,
        option: &RPCOption,
    ) -> io::Result<SnapshotResponse<Types>> {
        for chunk in chunks::split(vote, snapshot, CHUNK_BYTES) {
            let response: SnapshotResponse<Types> = self.ask(SNAPSHOT, &chunk, option).await?;
            if response.vote > vote {
                return Ok(response);
            }
        }
        Ok(SnapshotResponse::new(vote))
    }

    async fn call_logged(self, code: i32, body: Vec<u8>) -> io::Result<Vec<u8>> {
        let timed = tokio::time::timeout(CALL_MAX, self.clone().call_pooled(code, body)).await;
        let answer = timed.unwrap_or_else(|elapsed| Err(elapsed.into()));
        self.pool.log_change(self.target, &self.address, answer.as_ref().err()).await;
        answer
    }

    /// Sends a request on a pooled connection. Retries on a new one if that fails, because the peer may have closed it.
    /// Raft messages are safe to repeat.
    pub(crate) async fn call_pooled(self, code: i32, body: Vec<u8>) -> io::Result<Vec<u8>> {
        let call = async |mut client| {
            let answer = self.exchange(&mut client, code, &body).await?;
            self.pool.put(&self.address, client).await;
            Ok(answer)
        };
        if let Some(idle) = self.pool.take(&self.address).await
            && let Ok(answer) = call(idle).await
        {
            return Ok(answer);
        }
        call(self.connect().await.map_err(|error| io::Error::new(io::ErrorKind::ConnectionRefused, error))?).await
    }

    async fn connect(&self) -> io::Result<Client> {
        connect_peer(&self.address, self.transport.client_tls(Purpose::Remoting)).await.map(Client::new)
    }

    async fn exchange(&self, client: &mut Client, code: i32, body: &[u8]) -> io::Result<Vec<u8>> {
        let ext = [("group", self.group.as_str().into()), ("to", self.target.into())];
        let answer = client.call(Request { code, ext: &ext, body, signer: self.transport.credentials() }).await?;
        if answer.code == response::SUCCESS {
            return Ok(answer.body);
        }
        let remark = answer.remark.unwrap_or_default();
        let refusal = format!("the controller at {} returned code {}: {remark}", self.address, answer.code);
        Err(io::Error::new(io::ErrorKind::ConnectionRefused, refusal))
    }
}

impl RaftNetworkV2<Types> for PeerClient {
    type SnapshotData = Applied;

    async fn append_entries(
        &mut self,
        rpc: AppendEntriesRequest<Types>,
        option: RPCOption,
    ) -> Result<AppendResult<Types>, RPCError<Types>> {
        let appended: Appended = self.ask(APPEND, &rpc, &option).await.map_err(rpc_error)?;
        match (appended, rpc.prev_log_id) {
            (Appended::Success, _) => Ok(Ok(rpc.last_log_id())),
            (Appended::HigherVote(vote), _) => Ok(Err(AppendError::HigherVote(vote))),
            (Appended::Conflict, Some(log_id)) => Ok(Err(AppendError::Conflict { log_id, hint: None })),
            (Appended::Conflict, None) => Err(rpc_error(io::Error::other("a conflict before the first entry"))),
        }
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        option: RPCOption,
    ) -> Result<SnapshotResponse<Types>, StreamingError<Types>> {
        tokio::select! {
            closed = cancel => Err(closed.into()),
            sent = self.send_snapshot(vote, snapshot, &option) => Ok(sent.map_err(rpc_error)?),
        }
    }

    async fn vote(
        &mut self,
        rpc: VoteRequest<Types>,
        option: RPCOption,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        self.ask(VOTE, &rpc, &option).await.map_err(rpc_error)
    }

    fn backoff(&self) -> Option<Backoff> {
        Some(Backoff::new(std::iter::repeat(RETRY_INTERVAL)))
    }
}
