//! Tests which failures a campaign of the model rig retries, against a mock broker.
//!
//! A *campaign* runs many sequences of operations, each on a new broker, its *subject*. An overloaded machine can cause
//! a timeout, so a sequence that timed out gets further attempts. Any other failure counts at once.
use super::ops::Storage;
use super::reference::Symptom;
use super::subject::{Addresses, Subject};
use super::*;
use crate::starts::Start;
use clap::{Command, FromArgMatches};
use std::io::{self, Write};
use std::net::TcpListener;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use uringmq_proto::codes::response::{FLUSH_DISK_TIMEOUT, SUCCESS, SYSTEM_BUSY, SYSTEM_ERROR};
use uringmq_proto::command::{Response, write_response};

/// A broker with empty queues, whose responses to the admin client all have one code.
struct Mock {
    code: i32,
    listener: TcpListener,
}

impl Subject for Mock {
    fn start(&mut self, _: u32, _: Storage) -> Result<Addresses, BenchError> {
        let mut responses = Vec::new();
        // The mock does not parse requests. A client numbers them from 1, so it sends enough responses in advance.
        for opaque in 1..100 {
            write_response(&mut responses, opaque, &Response::err(self.code, "mock").with("offset", 0));
        }
        let listener = self.listener.try_clone().unwrap();
        std::thread::spawn(move || {
            let (mut admin, _) = listener.accept()?;
            admin.write_all(&responses)?;
            io::copy(&mut admin, &mut io::sink())
        });
        let address = self.listener.local_addr().unwrap();
        Ok(Addresses { broker: address, grpc: address })
    }

    fn stop(&mut self) -> Result<(), BenchError> {
        Ok(())
    }

    fn kill(&mut self) {}

    fn store(&self) -> PathBuf {
        unreachable!("the sequence has no aged store")
    }

    fn last_start(&self) -> Start {
        unreachable!("the sequence has no restart")
    }

    fn age_segments(&self, _: u64) -> io::Result<()> {
        Ok(())
    }

    fn crash(&self) -> Option<String> {
        None
    }
}

/// Judges an empty sequence, with one response code for each attempt. Returns the symptom and the retries.
fn judged(codes: &[i32]) -> (Option<Symptom>, usize) {
    let attempts = AtomicUsize::new(0);
    let factory: SubjectFactory<'_> = Box::new(|| {
        let code = codes[attempts.fetch_add(1, Relaxed)];
        Ok(Box::new(Mock { code, listener: TcpListener::bind("127.0.0.1:0").unwrap() }))
    });
    let defaults = Plan::augment_args(Command::new("model")).get_matches_from(["model"]);
    let campaign = Campaign::new(Plan::from_arg_matches(&defaults).unwrap(), Vec::new());
    // The text form of a sequence that starts a broker with one shard, and has no operation.
    let outcome = campaign.judge(&factory, &"start 1".parse().unwrap()).unwrap();
    (outcome.err().map(|failure| failure.fault.symptom), campaign.retries.load(Relaxed))
}

#[test]
fn a_refused_request_fails_the_sequence_although_a_second_run_would_pass() {
    for code in [SYSTEM_ERROR, SYSTEM_BUSY] {
        assert_eq!(judged(&[code, SUCCESS]), (Some(Symptom::Refused), 0));
    }
}

#[test]
fn timeouts_are_counted_and_the_third_fails_the_sequence() {
    assert_eq!(judged(&[FLUSH_DISK_TIMEOUT, SUCCESS]), (None, 1));
    assert_eq!(judged(&[FLUSH_DISK_TIMEOUT; 3]), (Some(Symptom::TimedOut), 2));
}
