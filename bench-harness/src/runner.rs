//! The one runner of `bench sweep`, `ramp`, `group` and `compare`, which are its presets.
//!
//! A *side* is a server with its settings. A *load* is a row of [`table::LOADS`], and a *job* is a load with its topic
//! and its times. One run of a job on a side yields a *sample*. [`Runner::alternate`] gives each side a turn in each
//! *round*, and the samples of all rounds become a [`Run`], from which the reports are made.
//!
//! A preset chooses the sides and the jobs, and prints its own table and JSON.
//!
//! The modules are layers, listed from the lowest.
pub(crate) mod calm;

pub(crate) mod evict;

pub(crate) mod observe;

pub(crate) mod files;

pub(crate) mod rounds;

pub(crate) mod goal;

pub(crate) mod metric;

pub(crate) mod load;

pub(crate) mod table;

pub(crate) mod job;

pub(crate) mod sample;

pub(crate) mod record;

pub(crate) mod summary;

mod by_remoting;

mod by_grpc;

mod rmqload;

pub(crate) mod measure;

pub(crate) mod security;

mod relay;

pub(crate) mod nodes;

pub(crate) mod lone;

pub(crate) mod site;

use crate::support::error::BenchError;
use crate::support::process::check_interrupt;
use record::Record;
use rounds::Rounds;
use uringmq_bench_report::result::Run;

/// What follows when a side's turn fails.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum OnFailure {
    Stop,
    /// The other sides go on, and this one is not run again.
    DropSide,
    /// The side gets its later turns too.
    GoOn,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Order {
    Fixed,
    /// Reversed after each round, so that a host that drifts does not favour the sides that come first.
    Reversing,
}

pub(crate) struct Runner {
    rounds: Rounds,
    order: Order,
    on_failure: OnFailure,
    /// One for each side. A side is named by its index here.
    pub records: Vec<Record>,
    pub failures: Vec<Failure>,
}

pub(crate) struct Failure {
    pub side: usize,
    pub error: BenchError,
}

/// One side's share of a round.
pub(crate) struct Turn<'a> {
    pub side: usize,
    /// The keys of the jobs that it must run.
    pub due: Vec<&'a str>,
    pub records: &'a mut [Record],
    /// Set this to give up the side's remaining rounds of these jobs.
    pub is_last: bool,
}

impl Turn<'_> {
    pub(crate) fn record(&mut self) -> &mut Record {
        &mut self.records[self.side]
    }
}

impl Runner {
    pub(crate) fn new(names: Vec<String>, rounds: Rounds, order: Order, on_failure: OnFailure) -> Runner {
        let records = names.into_iter().map(|name| Record::new(name, rounds)).collect();
        Runner { rounds, order, on_failure, records, failures: Vec::new() }
    }

    pub(crate) fn all_sides(&self) -> Vec<usize> {
        (0..self.records.len()).collect()
    }

    /// Runs all rounds of the jobs with these `keys`, and repeats those that were disturbed. Fails after a signal, and
    /// as [`OnFailure`] says.
    pub(crate) fn alternate(
        &mut self,
        sides: &[usize],
        keys: &[&str],
        mut work: impl FnMut(&mut Turn<'_>) -> Result<(), BenchError>,
    ) -> Result<(), BenchError> {
        let mut sides = sides.to_vec();
        for attempt in 0..self.rounds.attempts_max() {
            for side in sides.clone() {
                check_interrupt()?;
                let record = &self.records[side];
                let due = Vec::from_iter(keys.iter().copied().filter(|key| record.is_due(key, attempt)));
                if due.is_empty() {
                    sides.retain(|other| *other != side);
                    continue;
                }
                let subject = if let [key] = keys { format!("{key}, ") } else { String::new() };
                eprintln!("{subject}{}: {}", self.rounds.name_of(attempt), record.name);
                let outcome = self.turn(side, due, |turn| work(turn).map(|()| turn.is_last))?;
                let is_dropped = match outcome {
                    Some(is_last) => is_last,
                    None => self.on_failure == OnFailure::DropSide,
                };
                if is_dropped {
                    sides.retain(|other| *other != side);
                }
            }
            if sides.is_empty() {
                break;
            }
            if self.order == Order::Reversing {
                sides.reverse();
            }
        }
        Ok(())
    }

    /// Gives a side a single turn. Returns `None` after a failure that does not stop the run.
    pub(crate) fn turn<T>(
        &mut self,
        side: usize,
        due: Vec<&str>,
        work: impl FnOnce(&mut Turn<'_>) -> Result<T, BenchError>,
    ) -> Result<Option<T>, BenchError> {
        let error = match work(&mut Turn { side, due, records: &mut self.records, is_last: false }) {
            Ok(value) => return Ok(Some(value)),
            Err(error) => error,
        };
        // Ctrl-C also stops the servers, so after a signal any error may be its consequence.
        check_interrupt()?;
        if self.on_failure == OnFailure::Stop {
            return Err(error);
        }
        eprintln!("FAILED, {}: {error}", self.records[side].name);
        self.failures.push(Failure { side, error });
        Ok(None)
    }

    /// The records of the sides that have finished anything.
    pub(crate) fn measured(&self) -> impl Iterator<Item = &Record> {
        self.records.iter().filter(|record| !record.series.is_empty())
    }

    /// Completes a run that [`observe::begin`] has started.
    pub(crate) fn finish(&self, mut run: Run) -> Run {
        // A misspelt key changes nothing, and the verdict would then be that its values make no difference.
        let unknown_keys = self.measured().next().into_iter().flat_map(|record| &record.unknown_keys);
        run.remarks.extend(unknown_keys.map(|warning| format!("A setting had no effect: {warning}")));
        run.sides = self.measured().map(Record::to_side).collect();
        run
    }
}

#[cfg(test)]
mod tests {
    use super::metric::Metric;
    use super::rounds::Noise;
    use super::sample::Sample;
    use super::*;

    fn runner(rounds: Rounds, order: Order, on_failure: OnFailure) -> Runner {
        Runner::new(["a", "b", "c"].map(str::to_owned).to_vec(), rounds, order, on_failure)
    }

    #[test]
    fn a_failed_turn_stops_the_run_or_drops_its_side_or_is_only_reported() {
        for (order, on_failure, wanted_turns, wanted_failures) in [
            (Order::Fixed, OnFailure::Stop, &[0, 1][..], 0),
            (Order::Reversing, OnFailure::DropSide, &[0, 1, 2, 2, 0], 1),
            (Order::Fixed, OnFailure::GoOn, &[0, 1, 2, 0, 1, 2], 2),
        ] {
            let mut runner = runner(Rounds::exactly(2), order, on_failure);
            let mut turns = Vec::new();
            let ending = runner.alternate(&[0, 1, 2], &["load"], |turn| {
                turns.push(turn.side);
                if turn.side == 1 { Err(BenchError::Closed) } else { Ok(()) }
            });
            assert_eq!(turns, wanted_turns);
            assert_eq!(runner.failures.len(), wanted_failures);
            assert_eq!(ending.is_err(), on_failure == OnFailure::Stop);
        }
    }

    #[test]
    fn only_a_disturbed_job_on_its_own_side_is_repeated() {
        let mut runner = runner(Rounds { wanted: 1, steal_max: 3.0 }, Order::Fixed, OnFailure::Stop);
        let mut turns = Vec::new();
        let work = |turn: &mut Turn<'_>| {
            for key in turn.due.clone() {
                let is_disturbed = turns.is_empty() && key == "one";
                let noise = Noise::of_steal(if is_disturbed { 5.0 } else { 0.0 });
                turn.record().add_titled(key, key, Sample::of_figure(Metric::MsgPerS, 1.0, Some(noise)));
            }
            turns.push(format!("{}: {}", turn.side, turn.due.join(" ")));
            Ok(())
        };
        runner.alternate(&[0, 1], &["closed", "one"], work).unwrap();
        assert_eq!(turns, ["0: closed one", "1: closed one", "0: one"]);
    }

    #[test]
    fn a_side_can_give_up_its_remaining_rounds() {
        let mut turns = Vec::new();
        let work = |turn: &mut Turn<'_>| {
            turns.push(turn.side);
            turn.is_last = turn.side == 0;
            Ok(())
        };
        runner(Rounds::exactly(2), Order::Fixed, OnFailure::Stop).alternate(&[0, 1], &["load"], work).unwrap();
        assert_eq!(turns, [0, 1, 1]);
    }
}
