//! Several broker groups: what `doctor` sees of them, `copyMetadata`, and retiring one.
mod doctor;
mod retention;
mod retiring;

use crate::common::security::{ACL, login};
use crate::common::tool::{Ran, run_admin};
use crate::common::{Node, Pair};
use serde_json::Value;
use std::net::SocketAddr;
use uringmq_kit::{Client, eventually};

/// `uringmq admin` for one cluster and user.
struct Admin {
    namesrv: SocketAddr,
    flags: String,
}

impl Admin {
    fn of(namesrv: &Node) -> Self {
        Admin { namesrv: namesrv.addr, flags: "--json".to_owned() }
    }

    fn signing(namesrv: &Node, user: &str) -> Self {
        let file = namesrv.dir.join(format!("{user}.yml"));
        std::fs::write(&file, format!("accessKey: {user}\nsecretKey: {user}-s3cret\n")).unwrap();
        Admin { namesrv: namesrv.addr, flags: format!("--json --credentials {}", file.display()) }
    }

    fn run(&self, line: &str) -> Ran {
        run_admin(self.namesrv, &format!("{line} {}", self.flags))
    }

    #[track_caller]
    fn ok(&self, line: &str) -> Value {
        self.run(line).json()
    }

    #[track_caller]
    fn assert_fails(&self, line: &str, words: &str) {
        let ran = self.run(line);
        assert!(ran.code == Some(1) && ran.said().contains(words), "{ran:?}");
    }

    /// Runs the command that a finding or a remedy ends with.
    #[track_caller]
    fn follow(&self, advice: &str) -> Ran {
        let command = advice.split_once("uringmq admin ").expect(advice).1;
        self.run(&command.split(" (").next().unwrap().replace('"', ""))
    }

    /// The checks of `doctor` in this state, except for the host's disk.
    fn checks(&self, state: &str) -> Vec<String> {
        let output = self.run("doctor");
        let checks: Vec<Value> = serde_json::from_str(&output.stdout).unwrap();
        assert_eq!(output.is_success(), checks.iter().all(|check| check["state"] != "fail"));
        let line = |check: &Value| ["subject", "finding"].map(|part| check[part].as_str().unwrap()).join(": ");
        let lines = checks.iter().filter(|check| check["state"] == state).map(line);
        lines.filter(|line| !line.contains("the disk of")).collect()
    }

    #[track_caller]
    fn await_check(&self, state: &str, words: &str) -> String {
        let mut found = None;
        let is_found = eventually(|| {
            found = self.checks(state).into_iter().find(|line| line.contains(words));
            found.is_some()
        });
        assert!(is_found, "{words}: {:#?}", self.checks(state));
        found.unwrap()
    }

    #[track_caller]
    fn await_health(&self) {
        assert!(eventually(|| self.checks("fail").is_empty()), "{:#?}", self.checks("fail"));
    }
}

/// The lone brokers `old` and `new`, with access control, under one NameServer.
struct TwoGroups {
    /// Its master is `old`, and its slave has become `new`.
    servers: Pair,
    admin: Admin,
    old: Client,
    new: Client,
}

impl TwoGroups {
    fn start(name: &str, more: &str) -> Self {
        let mut servers = Pair::new(name, &format!("{ACL}{more}"), "");
        servers.master.set("brokerName=pair", "brokerName=old");
        servers.slave.set("brokerName=pair", "brokerName=new");
        servers.slave.set("brokerRole=SLAVE\nbrokerId=1", "");
        servers.master.start();
        servers.slave.start();
        let admin = Admin::signing(&servers.namesrv, "root");
        admin.await_check("ok", "new: agrees with old");
        TwoGroups { old: login(servers.master.addr, "root"), new: login(servers.slave.addr, "root"), servers, admin }
    }

    #[track_caller]
    fn on_old(&self, line: &str) -> Value {
        self.admin.ok(&format!("{line} -b {}", self.servers.master.addr))
    }

    #[track_caller]
    fn on_new(&self, line: &str) -> Value {
        self.admin.ok(&format!("{line} -b {}", self.servers.slave.addr))
    }
}
