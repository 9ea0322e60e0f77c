//! The result of one of `doctor`'s checks: a row with a state, a subject, a finding and a remedy. The constructors take
//! an empty remedy for none. The area and the hearsay are not shown.
use serde::Serialize;
use uringmq_monitor::host::{self, Verdict};
use uringmq_proto::body::nodes::host_of;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum State {
    Ok,
    Warn,
    Fail,
    /// The subject could not be seen. It is shown as a warning.
    #[serde(rename = "warn")]
    Unchecked,
    /// A property of the host that costs latency, or could not be seen. It is no fault.
    Note,
}

/// What a check is about, which decides its alert.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Area {
    Brokers,
    NameServers,
    Controllers,
    Replicas,
    Groups,
    Access,
}

/// Marks a check that can fail for a sound server if a link between nodes is broken. `Nodes::amend` then withholds it.
pub(super) struct Hearsay {
    /// The server that the check blames.
    pub address: String,
    /// Set if the failure holds for the server's broker group in any case.
    pub group: Option<String>,
}

#[derive(Serialize)]
pub struct Check {
    pub state: State,
    pub subject: String,
    pub finding: String,
    /// `None` if no remedy is needed, or if the finding names it.
    pub remedy: Option<&'static str>,
    /// Why a property of the host matters.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub why: Option<String>,
    /// The shell command that changes it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub command: Option<String>,
    #[serde(skip)]
    area: Area,
    #[serde(skip)]
    pub(super) hearsay: Option<Hearsay>,
}

impl Check {
    pub fn ok(subject: &str, text: String) -> Self {
        Self::new(State::Ok, subject, text, "")
    }

    pub fn warn(subject: &str, text: String, remedy: &'static str) -> Self {
        Self::new(State::Warn, subject, text, remedy)
    }

    pub fn fail(subject: &str, text: String, remedy: &'static str) -> Self {
        Self::new(State::Fail, subject, text, remedy)
    }

    pub fn of_host(finding: host::Finding) -> Self {
        let check = |state| Self::new(state, &finding.subject, finding.fact, "");
        match finding.verdict {
            Verdict::Fine => check(State::Ok),
            Verdict::Costly { why, command } => Check { why: Some(why), command: Some(command), ..check(State::Note) },
            _ => check(State::Note),
        }
    }

    pub(super) fn unchecked(subject: &str, what: &str, why: &str) -> Self {
        Self::new(State::Unchecked, subject, format!("not checked: {what}: {why}"), "")
    }

    pub(super) fn about(self, area: Area) -> Self {
        Check { area, ..self }
    }

    pub(super) fn hearsay_of(self, address: &str) -> Self {
        Check { hearsay: Some(Hearsay { address: address.to_owned(), group: None }), ..self }
    }

    pub(super) fn hearsay_of_group(self, address: &str, group: &str) -> Self {
        Check { hearsay: Some(Hearsay { address: address.to_owned(), group: Some(group.to_owned()) }), ..self }
    }

    /// The node, or the host of the server, that the check blames, if it blames one.
    pub(crate) fn host(&self) -> Option<&str> {
        self.hearsay.as_ref().map(|hearsay| host_of(&hearsay.address)).or(self.subject.strip_prefix("node "))
    }

    /// The area and the state, as labels of a metric; `None` if the check has passed.
    pub(super) fn labels(&self) -> Option<[&'static str; 2]> {
        let state = match self.state {
            State::Ok | State::Note => return None,
            State::Warn => "warn",
            State::Fail => "fail",
            State::Unchecked => "unchecked",
        };
        let area = match self.area {
            Area::Brokers => "brokers",
            Area::NameServers => "nameservers",
            Area::Controllers => "controllers",
            Area::Replicas => "replicas",
            Area::Groups => "groups",
            Area::Access => "access",
        };
        Some([area, state])
    }

    pub(super) fn new(state: State, subject: &str, finding: String, remedy: &'static str) -> Self {
        Check {
            state,
            subject: subject.to_owned(),
            finding,
            remedy: (!remedy.is_empty()).then_some(remedy),
            why: None,
            command: None,
            area: Area::Brokers,
            hearsay: None,
        }
    }
}
