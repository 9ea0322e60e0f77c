//! Handles `END_TRANSACTION` on the connection's shard, and `RESUME_CHECK_HALF_MESSAGE` on shard 0.
//!
//! A producer commits or rolls back a transaction by naming its half message. The handler reads that record, has shard
//! 0 reserve the transaction ([`Ending`]), and for a commit stores a copy in the real topic. Ending a transaction that
//! has already ended succeeds and changes nothing.
use crate::access::Sender;
use crate::control::confirm::confirm;
use crate::delivery::append::{self, CopyOf, NewCopy, NotStored, To};
use crate::delivery::delay;
use crate::delivery::timer::edits::set_skew;
use crate::delivery::timer::put;
use crate::delivery::timer::recalls;
use crate::delivery::transaction::ending::Ending;
use crate::delivery::transaction::{self, Transactions};
use crate::handlers::Services;
use crate::handlers::query::read_for;
use crate::handlers::request::{Answer, Request};
use std::sync::atomic::Ordering;
use std::time::Duration;
use tracing::{debug, warn};
use uringmq_broker_rules::copies::edits::Edits;
use uringmq_broker_rules::timer::request::{TimerDecision, TimerProperties};
use uringmq_broker_rules::timer::skew::steady_slot;
use uringmq_broker_rules::transaction::end_request::{self, HalfMessageRef, Outcome};
use uringmq_broker_rules::transaction::half::{OF_CHECKS, half_in, real_topic};
use uringmq_broker_rules::transaction::halves::Claim;
use uringmq_broker_shard::Shard;
use uringmq_broker_shard::base::error::{BrokerError, stopping};
use uringmq_broker_shard::base::poll;
use uringmq_broker_shard::base::responses;
use uringmq_broker_shard::measures::Measure;
use uringmq_proto::body::topic::TopicFilterType;
use uringmq_proto::codes::response as code;
use uringmq_proto::command::Response;
use uringmq_proto::headers::Header;
use uringmq_proto::headers::transaction::{EndTransaction, ResumeCheckHalfMessage};
use uringmq_proto::message::{self, prop, sys_flag};
use uringmq_proto::names;
use uringmq_proto::record::{self, Found, Record};
use uringmq_runtime::spawn_unboxed;
use uringmq_security::acl::Actions;

fn failed(remark: impl Into<String>) -> BrokerError {
    BrokerError::refused(code::SYSTEM_ERROR, remark.into())
}

/// Handles `END_TRANSACTION`: commits or rolls back a half message.
pub(crate) fn end_transaction(services: &'static Services, req: &Request<'_>) -> Result<Answer, BrokerError> {
    let shard = &services.shard;
    let h = EndTransaction::decode(req.cmd)?;
    if shard.is_slave() {
        let remark = "Message store is slave mode, so end transaction is forbidden. ";
        return Err(BrokerError::refused(code::SLAVE_NOT_AVAILABLE, remark));
    }
    if h.from_transaction_check {
        transaction::senders::note_answer(services.transactions, req.origin.conn);
    }
    // A transaction check will resolve an unknown outcome. No response is expected, and Apache sends none.
    let Some(outcome) = Outcome::of(h.commit_or_rollback, h.producer_group)? else { return Ok(Answer::Later) };
    let named = HalfMessageRef {
        half_offset: h.tran_state_table_offset,
        phy: h.commit_log_offset,
        from_check: h.from_transaction_check,
    };
    let group = h.producer_group.to_owned();
    let origin = req.origin;
    let task = shard.memory.task(group.len());
    let sender = req.sender();
    spawn_unboxed(async move {
        let _task = task;
        shard.await_append_memory().await;
        let confirmed = async {
            let response = end(services, &sender, &group, named, outcome).await?;
            if origin.oneway { Ok(response) } else { confirm(&services.control).await.map(|()| response) }
        };
        let response = confirmed.await.unwrap_or_else(|e| {
            debug!(group, ?named, ?outcome, error = %e, "failed to end transaction");
            responses::of_error(&e)
        });
        shard.respond(origin, response);
    })
    .detach();
    Ok(Answer::Later)
}

async fn end(
    services: &Services,
    sender: &Sender,
    group: &str,
    named: HalfMessageRef,
    outcome: Outcome,
) -> Result<Response, BrokerError> {
    let shard = &services.shard;
    let commit = outcome == Outcome::Commit;
    let (named, bytes) = read_half(services, sender, named).await?;
    let half = bytes.as_deref().and_then(half_in);
    let half = half.ok_or_else(|| failed("Find prepared transaction message failed"))?;
    sender.check(services.access, |judge| judge.topic(real_topic(&half), Actions::PUB))?;
    let timeout_ms = shard.config.borrow().transaction_timeout_ms as i64;
    end_request::check(&half, group, named, transaction::age_ms(shard, &half), timeout_ms)?;
    // `Ending::claim` waits for shard 0 to reserve the transaction for this request. Meanwhile, charge the half message
    // to the memory budget for appends, so that concurrent requests wait for memory.
    let charge = shard.appends.memory.pool().charge(half.bytes);
    let ending = match Ending::claim(services.transactions, &half).await? {
        Ok(ending) => ending,
        Err(Claim::Past) => return refuse_orphan(shard, &half).map(|()| Response::ok()),
        Err(_) => return Ok(Response::ok()),
    };
    drop(charge);
    if commit && let Err(e) = commit_half(services, &half, bytes.as_deref().unwrap_or_default()).await {
        ending.give_back(services.transactions).await;
        warn!(group, ?named, error = %e, "failed to store committed message; its half message stays open");
        return Err(e);
    }
    if !ending.was_discarded()
        && let Some(topic) = shard.topic(real_topic(&half))
    {
        shard.count_transaction_end(topic.id, commit);
        if commit {
            shard.measure(Measure::TransactionMs, topic.id, transaction::age_ms(shard, &half).max(0) as u64);
        }
    }
    ending.finish(services.transactions);
    Ok(Response::ok())
}

/// Reads the half message, or its re-appended copy if the original's segment has expired. Returns it with its current
/// offsets.
async fn read_half(
    services: &Services,
    sender: &Sender,
    named: HalfMessageRef,
) -> Result<(HalfMessageRef, Option<Vec<u8>>), BrokerError> {
    await_readable(&services.shard, named.phy as u64).await;
    let original = read_for(services, sender, named.phy).await?;
    if original.is_some() && named.phy >= services.shard.marks.min().0 as i64 {
        return Ok((named, original));
    }
    let find = move |transactions: &'static Transactions| async move {
        transaction::carry::copy_of_expired(transactions, named.half_offset, named.phy).await
    };
    let copy = Box::pin(services.transactions.shards.run_on(0, find)).await.ok_or_else(stopping)??;
    Ok(match copy.as_deref().and_then(half_in) {
        Some(half) => (HalfMessageRef { half_offset: half.queue_offset, phy: half.phy_offset, ..named }, copy),
        None => (named, original),
    })
}

/// Waits up to `slaveTimeout` for a written record to become readable. A producer can respond to a check before the
/// replicas have confirmed the copy that it names.
async fn await_readable(shard: &Shard, phy: u64) {
    let is_unconfirmed = || (shard.marks.readable().0..shard.marks.written.load(Ordering::Acquire)).contains(&phy);
    let timeout = Duration::from_millis(shard.config.borrow().slave_timeout_ms);
    poll::until(timeout, || !is_unconfirmed() || shard.stopping.is_closed()).await;
}

fn refuse_orphan(shard: &Shard, half: &Record<'_>) -> Result<(), BrokerError> {
    if append::is_orphan(shard, half) {
        let remark = format!("topic[{}] was deleted after the half message was sent", real_topic(half));
        return Err(BrokerError::refused(code::TOPIC_NOT_EXIST, remark));
    }
    Ok(())
}

/// Stores the committed message, on a shard that may encode it.
async fn commit_half(services: &Services, half: &Record<'_>, stored: &[u8]) -> Result<(), BrokerError> {
    let shard = &services.shard;
    let is_delayed =
        message::property(half.properties, prop::DELAY).is_some() || TimerProperties::of(half.properties).is_timer();
    let encoder = append::encoder(shard, std::iter::once(stored), is_delayed);
    if encoder == shard.id {
        return store_committed(services, half).await;
    }
    let stored = stored.to_vec();
    let _charge = shard.appends.memory.pool().charge(stored.len());
    let store = move |services: &'static Services| async move {
        store_committed(services, &half_in(&stored).expect("the caller has parsed it")).await
    };
    Box::pin(services.shards.run_on(encoder, store)).await.ok_or_else(stopping)?
}

/// Appends the committed copy of a half message to its real topic, or to the schedule or timer topic if it is delayed.
async fn store_committed(services: &Services, half: &Record<'_>) -> Result<(), BrokerError> {
    let shard = &services.shard;
    let topic = shard.topic(real_topic(half)).ok_or_else(|| BrokerError::NoTopic(real_topic(half).to_owned()))?;
    let mut edits = Edits::removing(&[prop::TRAN_FIRST_STORE_MS, prop::TRAN_SENDER]);
    edits.keep_if_they_fit(OF_CHECKS);
    let levels = shard.appends.delay_levels_ms().len();
    let level: i32 = message::property(half.properties, prop::DELAY).and_then(|level| level.parse().ok()).unwrap_or(0);
    let timer = TimerProperties::of(half.properties);
    let now = put::now(shard);
    let mut recalled_slot = None;
    let to = if level > 0 && levels > 0 {
        edits.remove(&[prop::TRAN_MSG]);
        To::Wait(names::SCHEDULE_TOPIC, delay::set_level(&mut edits, level, levels))
    } else if let TimerDecision::Waits { out_ms } = timer.decide_without_limits(&shard.config(), now.wall_ms)? {
        put::check_congestion(services.timers, half.properties)?;
        edits.remove(&[prop::TRAN_MSG]);
        edits.set(prop::TIMER_OUT_MS, &out_ms.to_string());
        set_skew(&mut edits, now);
        recalled_slot = timer.is_recall().then(|| steady_slot(out_ms, now.skew_ms, shard.config().timer_precision_ms));
        To::Wait(names::WHEEL_TIMER_TOPIC, 0)
    } else {
        edits.remove(&[prop::REAL_TOPIC, prop::REAL_QID]);
        To::Real
    };
    let mut flags = half.sys_flag & !sys_flag::TRANSACTION_MASK | sys_flag::TRANSACTION_COMMIT;
    if topic.config.topic_filter_type == TopicFilterType::MultiTag {
        flags |= sys_flag::MULTI_TAGS;
    }
    let source = CopyOf::Waiting(Record { sys_flag: flags, ..*half }, names::TRANS_HALF_TOPIC);
    let gathered = match NewCopy::new(services.copies, source, to, edits) {
        Ok(copy) => copy.linked(half.phy_offset).durable(true).gather()?,
        Err(NotStored::Later(e)) => return Err(e.into()),
        Err(NotStored::Obsolete(why)) => {
            refuse_orphan(shard, half)?;
            return Err(failed(format!("the half message cannot be committed: {why}")));
        }
    };
    // A committed recall cancels a timer, so that timer's slot must not be delivered while the recall is being stored.
    let paused_slot = recalled_slot.filter(|slot_ms| recalls::begin(services.timers, *slot_ms, i64::MAX));
    shard.push_appends_together().await;
    let stored = gathered.stored().await;
    if let Some(slot_ms) = paused_slot {
        recalls::end(services.timers, slot_ms, stored.as_ref().ok().map(|receipt| receipt.queue_offset.0));
    }
    stored?;
    Ok(())
}

/// Handles `RESUME_CHECK_HALF_MESSAGE`: restarts checks for a half message that reached `transactionCheckMax`. `msgId`
/// is the offset id of its copy in `TRANS_CHECK_MAX_TIME_TOPIC`.
pub(crate) async fn resume_check(services: &Services, req: &Request<'_>) -> Result<Response, BrokerError> {
    let h = ResumeCheckHalfMessage::decode(req.cmd)?;
    let id = h.msg_id.unwrap_or_default();
    let offset = message::parse_offset_id(id).and_then(|(_, offset)| i64::try_from(offset).ok());
    let offset = offset.ok_or_else(|| failed(format!("header field msgId is not an offset id: '{id}'")))?;
    let bytes = read_for(services, &req.sender(), offset).await?;
    let discarded = match bytes.as_deref().map(|bytes| record::parse(bytes, false)) {
        Some(Ok(Found::Record(record))) if record.topic == names::TRANS_CHECK_MAX_TIME_TOPIC => record,
        _ => return Err(failed(format!("no message of {} has the id {id}", names::TRANS_CHECK_MAX_TIME_TOPIC))),
    };
    req.sender().check(services.access, |judge| judge.topic(real_topic(&discarded), Actions::UPDATE))?;
    refuse_orphan(&services.shard, &discarded)?;
    transaction::resume(services.transactions, &discarded).await?;
    Ok(Response::ok())
}
