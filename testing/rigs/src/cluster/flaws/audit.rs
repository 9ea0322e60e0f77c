//! After the cluster rig has given a node a flaw, such as a damaged file, reads every acknowledged message back from
//! one broker, as a new consumer with a tag filter would.
//!
//! An [`Audit`] forgets each message that it has read, so a repeated [`Audit::read`] resumes where the last one failed.
use crate::cluster::ageing::{COMPACTED_IDS, COMPACTED_TOPIC};
use crate::cluster::client::TOPIC;
use crate::cluster::history::History;
use crate::cluster::{payload, secrets};
use crate::model::clients::{Link, field, records, refusal};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;
use uringmq_bench::support::error::BenchError;
use uringmq_bench::support::peer::PullRequest;
use uringmq_proto::codes::request;
use uringmq_proto::headers::pull::PullMessage;

const CALL_MAX: Duration = Duration::from_secs(10);

/// The ids of the messages that are still to be read, by topic, queue and offset.
pub(super) struct Audit(BTreeMap<(&'static str, u32, i64), u64>);

impl Audit {
    pub(super) fn of(history: &History) -> Audit {
        let plain = history.acknowledged().into_iter().map(|(queue, offset, id)| ((TOPIC, queue, offset), id));
        let compacted = (0..).zip(COMPACTED_IDS).map(|(offset, id)| ((COMPACTED_TOPIC, 0, offset), id));
        Audit(plain.chain(compacted).collect())
    }

    /// Fails with [`BenchError::Wrong`] if the broker skips or alters a message. After any other error a consumer would
    /// try again, and so may the caller.
    pub(super) fn read(&mut self, broker: SocketAddr, history: &History) -> Result<(), BenchError> {
        let mut link = Link::connect_within(broker, CALL_MAX)?;
        while let Some((&(topic, queue, offset), _)) = self.0.first_key_value() {
            let place = format!("a pull from offset {offset} of queue {queue} of {topic}");
            let wrong = |why: String| BenchError::Wrong(format!("{place}: {why}"));
            let ask = PullRequest { queue, offset, max_msgs: 256, hold: false };
            let header = PullMessage { subscription: Some(payload::TAG), ..ask.header(topic) };
            link.write(request::PULL_MESSAGE, &secrets::operator().sign(&header.ext(), b""), b"")?;
            let response = link.read_response().map_err(BenchError::io(&place))?;
            for record in records(&response.body).map_err(|error| wrong(error.to_string()))? {
                let found = history.originals.check(&record).map_err(wrong)?;
                if let Some(id) = self.0.remove(&(topic, queue, record.queue_offset)).filter(|id| *id != found) {
                    return Err(wrong(format!("message {found} has the place of message {id}")));
                }
            }
            let Some(next) = field(&response, "nextBeginOffset").ok().filter(|next| *next > offset) else {
                return Err(BenchError::Process(format!("{place}: {}", refusal(&response).unwrap_or_default())));
            };
            let mut skipped = self.0.range((topic, queue, offset)..(topic, queue, next));
            if let Some(((.., first), _)) = skipped.next() {
                return Err(wrong(format!("{} acknowledged messages are skipped, from {first}", 1 + skipped.count())));
            }
        }
        Ok(())
    }
}
