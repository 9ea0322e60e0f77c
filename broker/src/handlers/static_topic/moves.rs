//! What `mqadmin remappingStaticTopic` leaves to the brokers. It gives a logical queue a new part with an undecided
//! start, stops the writes to the old part, and then decides that start. It never tells where the old part ends.
use super::{ask_peer, number_of, translated};
use crate::handlers::Services;
use hashbrown::HashSet;
use std::cell::RefCell;
use tracing::debug;
use uringmq_broker_rules::metadata::mappings::{Part, PhysicalQueue};
use uringmq_broker_shard::base::error::BrokerError;
use uringmq_proto::codes::{request, response as code};
use uringmq_proto::command::Response;
use uringmq_runtime::spawn_local;

/// Each shard remembers this many groups' finished parts, so that not every commit repeats the requests.
const FINISHED_MAX: usize = 4096;

/// Whether the response to a pull at `offset` says that its part has nothing more.
pub(super) fn is_at_end(response: &Response, offset: i64) -> bool {
    match response.code {
        code::PULL_NOT_FOUND => true,
        code::PULL_OFFSET_MOVED => number_of(response, "maxOffset").is_some_and(|end| offset >= end),
        _ => false,
    }
}

/// Sends a request about a part's physical queue to the master that has it, which may be this broker.
async fn ask_holder(
    services: &Services,
    (topic, part): (&str, &Part),
    request: i32,
    more: &[(&str, &str)],
) -> Result<Response, BrokerError> {
    let holder = part.broker.clone().unwrap_or_else(|| services.shard.config().broker_name.clone());
    let queue = part.place.queue.to_string();
    // `lo=false` makes the holder take the queue id and the offsets as physical, not logical.
    let fields = [("topic", topic), ("queueId", &queue), ("lo", "false")];
    let ext = fields.iter().chain(more).map(|(name, value)| (name.to_string(), value.to_string())).collect();
    let response = ask_peer(services, holder, request, ext).await?;
    if response.code != code::SUCCESS {
        return Err(BrokerError::refused(response.code, response.remark.unwrap_or_default().into_owned()));
    }
    Ok(response)
}

/// The offset at which a part's physical queue ends.
pub(super) async fn physical_end(services: &Services, topic: &str, part: &Part) -> Result<i64, BrokerError> {
    let response = ask_holder(services, (topic, part), request::GET_MAX_OFFSET, &[]).await?;
    let end = number_of(&translated(response, PhysicalQueue { delta: 0, ..part.place }), "offset");
    end.ok_or_else(|| BrokerError::refused(code::SYSTEM_ERROR, "an older part of the queue reported no offset"))
}

/// Moves a group to the end of the parts before `current`, in which it commits. Its last commit there may have come
/// early, and would count as a lag for ever.
pub(super) fn finish_older_parts(
    services: &'static Services,
    group: &str,
    (topic, queue): (&str, i32),
    current: &Part,
) {
    /// A group, a topic, a logical queue, and the number of its parts that the group has finished.
    type Finished = (String, String, i32, usize);
    thread_local!(static FINISHED: RefCell<HashSet<Finished>> = RefCell::default());
    let is_older = |part: &Part| (&part.broker, part.place) != (&current.broker, current.place);
    let older = Vec::from_iter(services.shard.mappings.borrow()[topic].parts(queue).take_while(is_older));
    if older.is_empty() {
        return;
    }
    let finished = (group.to_owned(), topic.to_owned(), queue, older.len());
    let is_new = FINISHED.with_borrow_mut(|all| {
        if all.len() >= FINISHED_MAX {
            all.clear();
        }
        all.insert(finished.clone())
    });
    if !is_new {
        return;
    }
    let task = services.shard.memory.task(0);
    spawn_local(async move {
        let _task = task;
        let (group, topic, ..) = &finished;
        if let Err(error) = commit_ends(services, group, topic, &older).await {
            debug!(group, topic, queue, %error, "failed to finish the older parts of a queue; the next commit retries");
            FINISHED.with_borrow_mut(|all| all.remove(&finished));
        }
    })
    .detach();
}

async fn commit_ends(services: &Services, group: &str, topic: &str, parts: &[Part]) -> Result<(), BrokerError> {
    for part in parts {
        let end = physical_end(services, topic, part).await?.to_string();
        let fields = [("consumerGroup", group), ("commitOffset", &end)];
        ask_holder(services, (topic, part), request::UPDATE_CONSUMER_OFFSET, &fields).await?;
    }
    Ok(())
}
