//! For `uringmq-rigs cluster --nodes`: closes one TCP port between hosts, as a firewall would, with routing rules
//! alone.
//!
//! Each caller routes its packets for that port to a gateway. To drop them, the gateway has an unused MAC address. To
//! refuse them, it is a namespace that also has the callees' addresses, but listens on no port. Its kernel then resets
//! new and open connections. A `blackhole` rule would do neither, because it makes `connect` fail at once.
use super::{HOST, Net, UNUSED_MAC, batch};
use nix::sched::{CloneFlags, setns};
use std::fs::File;
use std::io::{self, ErrorKind};
use std::net::TcpStream;
use std::thread;
use std::time::Duration;
use uringmq_bench::support::error::BenchError;

/// The last address byte of the namespace that refuses.
pub(in crate::cluster) const REFUSER: u8 = 253;
/// The last address byte of the gateway that does not exist.
const NOWHERE: u8 = 254;
const TABLE: u8 = 100;
const PROBE_MAX: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::cluster) enum Verdict {
    Dropped,
    Refused,
}

/// No host may be both a caller and a callee.
#[derive(Debug, PartialEq)]
pub(in crate::cluster) struct ClosedPort {
    pub(in crate::cluster) callers: Vec<u8>,
    pub(in crate::cluster) callees: Vec<u8>,
    pub(in crate::cluster) port: u16,
    pub(in crate::cluster) verdict: Verdict,
}

impl ClosedPort {
    /// Fails unless a connection then meets the verdict, so that a kernel that ignores the rules cannot pass a run.
    pub(in crate::cluster) fn close(&self, net: &Net) -> Result<(), BenchError> {
        self.change_refuser(net, "add")?;
        self.change_callers(net, "add")?;
        let expected = match self.verdict {
            Verdict::Dropped => ErrorKind::TimedOut,
            Verdict::Refused => ErrorKind::ConnectionRefused,
        };
        match self.probe(net) {
            Err(error) if error.kind() == expected => Ok(()),
            other => Err(BenchError::Process(format!("{self:?} has no effect: a connection gave {other:?}"))),
        }
    }

    pub(in crate::cluster) fn open(&self, net: &Net) -> Result<(), BenchError> {
        self.change_callers(net, "del")?;
        self.change_refuser(net, "del")
    }

    fn change_refuser(&self, net: &Net, verb: &str) -> Result<(), BenchError> {
        let lines = self.callees.iter().map(|callee| format!("addr {verb} {}/32 dev lo\n", net.address(*callee)));
        batch(Some(&net.space(REFUSER)), &String::from_iter(lines))
    }

    fn change_callers(&self, net: &Net, verb: &str) -> Result<(), BenchError> {
        let nowhere = net.address(NOWHERE);
        let gateway = if self.verdict == Verdict::Dropped { nowhere } else { net.address(REFUSER) };
        for &caller in &self.callers {
            let device = net.device(caller);
            let mut lines = format!(
                "neigh replace {nowhere} lladdr {UNUSED_MAC} dev {device} nud permanent\n\
                 route replace default via {gateway} dev {device} table {TABLE}\n"
            );
            for callee in self.callees.iter().map(|callee| net.address(*callee)) {
                lines += &format!("rule {verb} to {callee} ipproto 6 dport {} table {TABLE}\n", self.port);
            }
            batch((caller != HOST).then_some(&net.space(caller)), &lines)?;
        }
        Ok(())
    }

    /// Connects from the first caller, which must be a node, to the first callee.
    fn probe(&self, net: &Net) -> io::Result<()> {
        let connect = || {
            setns(File::open(format!("/var/run/netns/{}", net.space(self.callers[0])))?, CloneFlags::CLONE_NEWNET)?;
            TcpStream::connect_timeout(&net.at(self.callees[0], self.port), PROBE_MAX).map(drop)
        };
        thread::scope(|scope| scope.spawn(connect).join().expect("it does not panic"))
    }
}
