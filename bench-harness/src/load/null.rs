//! `bench null`: a server that responds immediately and stores nothing. It measures the cost of the generator, the
//! sockets and the machine alone. A broker's results are meaningful only next to this baseline.
mod log;

use crate::support::error::BenchError;
use crate::{on_executor, resolve};
use clap::Args;
use log::Log;
use std::cell::RefCell;
use std::collections::HashMap;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::rc::Rc;
use uringmq_config::typed::Unit;
use uringmq_proto::codes::{request, response};
use uringmq_proto::command::{Command, Response};
use uringmq_proto::headers::Header;
use uringmq_proto::headers::pull::PullMessage;
use uringmq_proto::headers::send::SendMessage;
use uringmq_proto::message::batch_items;
use uringmq_proto::record::{self, NewRecord};
use uringmq_remoting::connection::{Conn, Conns};
use uringmq_remoting::listener::{self, Bound, ConnectionBalancer};
use uringmq_remoting::stop::Gate;
use uringmq_remoting::{Limits, Service};
use uringmq_runtime::spawn_local;

#[derive(Args, Debug, Clone)]
pub(crate) struct NullArgs {
    /// Address to listen on
    #[arg(long, default_value = "127.0.0.1:10911")]
    listen: String,
    /// Number of messages that each queue appears to hold for pulls
    #[arg(long, default_value_t = 200_000)]
    messages: u64,
    /// Body size of those messages in bytes
    #[arg(long, default_value_t = 1024, value_parser = Unit::BYTES.within(1u32..=65_536))]
    size: u32,
    /// Run on this processor core only
    #[arg(long)]
    cpu: Option<usize>,
    /// Create this file, and respond to each send after a direct write of its bytes to it
    #[arg(long, value_name = "FILE")]
    write: Option<PathBuf>,
    /// Size of that file; writes wrap around at its end
    #[arg(long, default_value_t = 8192, requires = "write", value_parser = Unit::MIB.within(32..=u32::MAX))]
    write_mib: u32,
    /// Sync each of those writes to stable storage
    #[arg(long, requires = "write")]
    sync: bool,
}

pub(crate) fn main(args: NullArgs) -> Result<(), BenchError> {
    let addr = resolve(&args.listen)?;
    on_executor(args.cpu, move || async move {
        let mut null = Null::new(args.messages, args.size as usize);
        if let Some(path) = &args.write {
            null.log = Some(Log::make(path, args.write_mib, args.sync).await?);
        }
        let bound = listener::bind(addr).map_err(BenchError::io(format!("listening on {addr}")))?;
        println!("uringmq ready: null server at {}", bound.addr);
        serve(bound, null).await;
        Ok(())
    })
}

/// Serves until the process ends.
pub(crate) async fn serve(bound: Bound, null: Null) {
    let gate = Gate::new();
    let balancer = ConnectionBalancer::new(1);
    let conns = Rc::new(Conns::default());
    spawn_local(listener::accept(bound, balancer.clone(), gate.clone())).detach();
    listener::serve(balancer, 0, conns, Rc::new(null), Limits::default(), gate).await;
}

/// The null server's state: a message count per queue id, regardless of topic, and one record that is returned for
/// every offset.
pub(crate) struct Null {
    sent: RefCell<HashMap<i32, u64>>,
    record: Vec<u8>,
    messages: u64,
    log: Option<Rc<Log>>,
}

/// The fields of a pending send response.
struct Sent {
    opaque: i32,
    queue_id: i32,
    offset: u64,
}

impl Sent {
    fn answer(&self, conn: &Conn, failed: Option<&std::io::Error>) {
        let answer = match failed {
            Some(e) => Response::err(response::SYSTEM_ERROR, format!("write: {e}")),
            None => Response::ok()
                .with("msgId", "7F000001000000000000000000000000")
                .with("queueId", self.queue_id)
                .with("queueOffset", self.offset as i64),
        };
        conn.respond(self.opaque, &answer);
    }
}

impl Null {
    pub(crate) fn new(messages: u64, size: usize) -> Self {
        let host = SocketAddr::from(([127, 0, 0, 1], 1));
        let new = NewRecord {
            topic: "Null",
            queue_id: 0,
            flag: 0,
            sys_flag: 0,
            born_timestamp_ms: 0,
            born_host: host,
            store_host: host,
            reconsume_times: 0,
            prepared_transaction_offset: 0,
            body: &vec![b'x'; size],
            properties: "UNIQ_KEY\u{1}00000000000000000000000000000000\u{2}WAIT\u{1}true\u{2}TAGS\u{1}TagA\u{2}",
            more_properties: "",
        };
        let mut record = Vec::new();
        record::encode(&mut record, &new).expect("a small record");
        Null { sent: RefCell::default(), record, messages, log: None }
    }

    fn send(&self, conn: &Rc<Conn>, cmd: &Command<'_>) {
        let Ok(header) = SendMessage::decode(cmd) else {
            return conn.respond(cmd.opaque, &Response::err(response::SYSTEM_ERROR, "no send header"));
        };
        let count = if header.batch { batch_items(cmd.body).count() as u64 } else { 1 };
        let mut sent = self.sent.borrow_mut();
        let next = sent.entry(header.queue_id).or_default();
        let sent = Sent { opaque: cmd.opaque, queue_id: header.queue_id, offset: *next };
        *next += count;
        match &self.log {
            Some(log) => log.append(conn, sent, [cmd.body, header.properties.as_bytes()]),
            None => sent.answer(conn, None),
        }
    }

    fn pull(&self, conn: &Rc<Conn>, cmd: &Command<'_>) {
        let Ok(header) = PullMessage::decode(cmd) else {
            return conn.respond(cmd.opaque, &Response::err(response::SYSTEM_ERROR, "no pull header"));
        };
        let offset = (header.queue_offset.max(0) as u64).min(self.messages);
        let count = (header.max_msg_nums.max(0) as u64).min(self.messages - offset);
        let code = if count == 0 { response::PULL_NOT_FOUND } else { response::SUCCESS };
        let answer = Response { code, ..Response::ok() }
            .with("suggestWhichBrokerId", 0)
            .with("nextBeginOffset", (offset + count) as i64)
            .with("minOffset", 0)
            .with("maxOffset", self.messages as i64)
            .body(self.record.repeat(count as usize));
        conn.respond(cmd.opaque, &answer);
    }
}

impl Service for Null {
    fn on_request(&self, conn: &Rc<Conn>, cmd: &Command<'_>, _: &[u8]) {
        match cmd.code {
            request::SEND_MESSAGE | request::SEND_MESSAGE_V2 | request::SEND_BATCH_MESSAGE => self.send(conn, cmd),
            request::PULL_MESSAGE => self.pull(conn, cmd),
            request::GET_MAX_OFFSET => {
                conn.respond(cmd.opaque, &Response::ok().with("offset", self.messages as i64));
            }
            request::GET_MIN_OFFSET => conn.respond(cmd.opaque, &Response::ok().with("offset", 0)),
            _ => conn.respond(cmd.opaque, &Response::ok()),
        }
    }
}
