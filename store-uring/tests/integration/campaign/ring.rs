//! Acknowledgement from a ring, driven as the broker drives it: records count as written once the ring has them.
use super::machine::Machine;
use super::model::Model;
use super::plan::{Plan, Random};
use std::cell::RefCell;
use std::path::Path;
use std::rc::Rc;
use uringmq_store::StoreError;
use uringmq_store::commit_log::replay::Replay;
use uringmq_store::commit_log::ring::Ring;
use uringmq_store::io::sim::SimIo;

impl Machine {
    pub(crate) async fn attach_ring(&mut self, bytes: usize) -> Result<(), StoreError> {
        self.log.attach_ring(Ring::create(&self.io, &self.config, Path::new("/shm"), bytes).await?);
        Ok(())
    }

    /// Acknowledges a few runs of records from the ring, some while a write is in flight. Falls back to an ordinary
    /// send if the ring accepts none.
    pub(crate) async fn send_to_ring(
        &mut self,
        plan: &Plan,
        random: &mut Random,
        model: &Rc<RefCell<Model>>,
    ) -> Result<(), StoreError> {
        self.io.advance_ms(random.pick(&[0, 1, 1500]));
        if !self.append_to_ring(random, model)? {
            return self.send(plan, random, model).await;
        }
        if random.one_in(3) {
            let flight = self.log.start(None, false);
            self.append_to_ring(random, model)?;
            let outcome = flight.run().await;
            self.readable = self.log.complete_write(outcome)?.to.0;
        }
        Ok(())
    }

    /// Generates a few runs of records and copies those that fit into the ring. Returns false if none did.
    fn append_to_ring(&mut self, random: &mut Random, model: &Rc<RefCell<Model>>) -> Result<bool, StoreError> {
        let mut shape = Random::new(random.next());
        for n in 0..1 + random.below(4) {
            let mut run = self.make_run(&mut shape, random, model, n);
            if self.log.ring_takes(run.bytes.len()) {
                self.place(&mut run, model)?;
            }
        }
        let kept = self.log.keep_in_ring().is_some();
        if kept {
            model.borrow_mut().all_written();
        }
        Ok(kept)
    }

    /// Writes the records that are only in the ring to the commit log.
    pub(crate) async fn write_behind(&mut self) -> Result<(), StoreError> {
        if self.log.unwritten() == 0 {
            return Ok(());
        }
        if let Some((op, at)) = self.log.keeper().poisoned() {
            return Err(StoreError::Poisoned { op, at });
        }
        let outcome = self.log.start(None, false).run().await;
        self.readable = self.log.complete_write(outcome)?.to.0;
        Ok(())
    }
}

/// Simulates a broker without ring support running on a killed broker's store. It recovers without the ring's records,
/// and appends its own at the same offsets.
pub(crate) async fn run_other_broker(io: &SimIo, plan: &Plan, random: &mut Random, model: &Rc<RefCell<Model>>) {
    let mut other = Machine::open_after(io.clone(), &plan.config, &Replay::NoRing).await.expect("no faults");
    let count = model.borrow().log.partition_point(|sent| sent.phy < other.opened.end.0);
    model.borrow_mut().found(count);
    other.send(plan, random, model).await.expect("no faults");
    other.stop(model).await.expect("no faults");
}
