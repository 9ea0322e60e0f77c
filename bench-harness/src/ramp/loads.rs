//! Runs one round of a ramp's open loop: by remoting or gRPC, up to the response or up to the receipt.
use super::RampArgs;
use crate::grpc::paced::{self, Schedule};
use crate::grpc::push::PushConsumer;
use crate::grpc::{block_on, loads, session};
use crate::load::{Load, Pace, Plan, e2e};
use crate::on_executor;
use crate::support::error::BenchError;
use crate::support::pauses::PauseWatch;
use crate::support::peer::{Caller, query};
use crate::support::report::{Tally, Totals};
use std::cell::RefCell;
use std::net::SocketAddr;
use std::time::{Duration, Instant};
use uringmq_gateway::api::Message;
use uringmq_proto::codes::response;

pub(super) struct Generator<'a> {
    pub args: &'a RampArgs,
    pub broker: SocketAddr,
    pub gateway: Option<SocketAddr>,
    pub topic: String,
}

impl Generator<'_> {
    /// Creates the topic and the consumer group.
    pub(crate) fn prepare(&self) -> Result<(), BenchError> {
        let (topic, queues, needs_group) = (self.topic.clone(), self.args.queues, self.args.receipt);
        query(self.broker, async move |caller| {
            caller.provide_topic(&topic, queues).await?;
            if needs_group { caller.create_group().await } else { Ok(()) }
        })?;
        let Some(gateway) = self.gateway else { return Ok(()) };
        block_on(async {
            session::await_route(gateway, &self.topic).await?;
            if self.args.receipt { loads::drain(gateway, &self.topic).await } else { Ok(()) }
        })
    }

    /// Sends at `rate`, and measures after `lead_in`.
    pub(crate) fn run(&self, rate: f64, lead_in: Duration, measured: Duration) -> Result<Tally, BenchError> {
        let size = self.args.size as usize;
        if let Some(gateway) = self.gateway {
            return block_on(self.by_grpc(gateway, rate, lead_in, measured));
        }
        let plan = Plan::plain(&self.topic, self.args.queues, size, Pace::Open(rate), [lead_in, measured]);
        let (broker, conns, ends_at_receipt) = (self.broker, self.args.conns, self.args.receipt);
        on_executor(self.args.cpu, move || async move {
            if !ends_at_receipt {
                let load = Load::new(plan);
                return load.run(broker, conns, |_, _| ()).await.map(|()| load.tally());
            }
            let caller = Caller::dial(broker).await?;
            let tally = e2e::round(&caller, plan, conns, 1, |_, _, _| ()).await;
            caller.close().await;
            tally
        })
    }

    async fn by_grpc(
        &self,
        gateway: SocketAddr,
        rate: f64,
        lead_in: Duration,
        measured: Duration,
    ) -> Result<Tally, BenchError> {
        let producers = loads::connect(gateway, &self.topic, self.args.conns, session::Role::Producer).await?;
        let consumer = if self.args.receipt { Some(PushConsumer::open(gateway, &self.topic).await?) } else { None };
        let pause_watch = PauseWatch::after(lead_in);
        let schedule = Schedule { start: Instant::now(), rate, length: lead_in + measured };
        let tally = RefCell::new(Tally { totals: Some(Totals { acknowledged: 0, refused: 0 }), ..Tally::default() });
        let record_latency = |intended: Duration| {
            if intended >= lead_in {
                let mut tally = tally.borrow_mut();
                tally.took(schedule.start.elapsed().saturating_sub(intended).as_nanos() as u64);
                tally.msgs += 1;
            }
        };
        let sending = async {
            let on_response = |sent: paced::Sent| {
                if sent.outcome.is_ok() && consumer.is_none() {
                    record_latency(sent.intended);
                }
                count(&mut tally.borrow_mut(), sent, lead_in)
            };
            paced::send_each(&producers, self.args.size as usize, schedule, on_response).await?;
            Ok(tally.borrow().totals.map_or(0, |totals| totals.acknowledged))
        };
        match &consumer {
            Some(consumer) => {
                consumer.consume(sending, &|message: &Message| paced::intended(message).map(record_latency)).await?;
                consumer.end().await?;
            }
            None => _ = sending.await?,
        }
        let pauses = pause_watch.end().await;
        loads::end(producers).await?;
        Ok(Tally { pauses, ..tally.take() })
    }
}

/// Counts a gRPC send. A refusal is how an overloaded server responds, so only a failed call ends the round.
fn count(tally: &mut Tally, sent: paced::Sent, lead_in: Duration) -> Result<(), BenchError> {
    let totals = tally.totals.as_mut().expect("a gRPC round has totals");
    let code = match sent.outcome {
        Ok(()) => response::SUCCESS, // As for remoting, which a tally counts by the same rule.
        Err(BenchError::Refused { code, .. }) => code,
        Err(error) => return Err(error),
    };
    if code == response::SUCCESS {
        totals.acknowledged += 1;
    } else {
        totals.refused += 1;
    }
    if sent.intended >= lead_in {
        *tally.codes.entry(code).or_default() += 1;
        tally.was_late(sent.late.as_nanos() as u64);
    }
    Ok(())
}
