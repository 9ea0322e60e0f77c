//! Fetches reports from brokers. An unreachable broker causes a warning, and the other reports are still returned.
//!
//! A [`Report`] is one broker's topics, groups and load, as far as its [`Scope`] covers them. A [`Conflict`] is a
//! problem among the members of a consumer group, such as different subscriptions; it comes in the same response.
use super::{Broker, Cluster, Failure, Outcome, apache, none_if_code};
use std::collections::BTreeMap;
use uringmq_monitor::conflicts::{self, Conflict};
use uringmq_monitor::report::{ACCEPTS_RESTRICTED, RESTRICTED, Report, Scope};
use uringmq_proto::body::on_call::IS_NODE;
use uringmq_proto::body::stats::KvTable;
use uringmq_proto::body::tier::TierStatus;
use uringmq_proto::codes::{request, response};
use uringmq_proto::headers::admin::GetBrokerReport;

/// What a broker does for a user without rights on the cluster.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Rows {
    /// It refuses the request.
    All,
    /// It leaves out the topics and groups that the user has no rights on.
    Visible,
}

struct Fetched {
    report: Report,
    conflicts: Option<Vec<Conflict>>,
    /// Whether the broker may have left out rows that the user has no rights on.
    is_restricted: bool,
}

impl Cluster {
    /// Fetches a complete report, which needs Get on the cluster.
    pub fn report(&self, broker: &Broker, scope: &Scope) -> Outcome<Report> {
        Ok(self.fetch_report(broker, scope, Rows::All)?.report)
    }

    /// Fetches as much of a report as the user may see.
    pub(crate) fn visible_report(&self, broker: &Broker, scope: &Scope) -> Outcome<Report> {
        Ok(self.fetch_report(broker, scope, Rows::Visible)?.report)
    }

    /// As [`Cluster::visible_report`], with the conflicts between group members; `None` if the broker does not look for
    /// them.
    pub(crate) fn report_with_conflicts(
        &self,
        broker: &Broker,
        scope: &Scope,
    ) -> Outcome<(Report, Option<Vec<Conflict>>)> {
        self.fetch_report(broker, scope, Rows::Visible).map(|fetched| (fetched.report, fetched.conflicts))
    }

    /// Fails unless the console's own broker lets the user see the whole cluster. NameServers and controllers respond
    /// to anyone, so call this before showing what they know.
    pub(crate) fn require_inspect(&self) -> Outcome<()> {
        if self.credentials.is_none() {
            return Ok(());
        }
        // `fallback` is the broker that serves this console, if a broker does.
        let Some(own) = self.fallback.iter().flat_map(Broker::all_of).next() else { return Ok(()) };
        // Only the right that this request needs matters, not its result.
        self.ok(&own.address, request::GET_SYSTEM_TOPIC_LIST_FROM_BROKER, &[], b"").map(drop)
    }

    fn fetch_report(&self, broker: &Broker, scope: &Scope, rows: Rows) -> Outcome<Fetched> {
        let (topic, consumer_group) = match scope {
            Scope::Topic(topic) => (Some(topic.as_str()), None),
            Scope::Group(group) => (None, Some(group.as_str())),
            Scope::Node | Scope::All => (None, None),
        };
        let header = GetBrokerReport { topic, consumer_group, node_only: *scope == Scope::Node };
        let mut ext = header.ext();
        ext.push((ACCEPTS_RESTRICTED, (rows == Rows::Visible).into()));
        let asked = self.ok(&broker.address, request::GET_BROKER_REPORT, &ext, b"");
        let Some(answer) = none_if_code(response::REQUEST_CODE_NOT_SUPPORTED, asked)? else {
            return Ok(Fetched { report: apache::report(self, broker, scope)?, conflicts: None, is_restricted: false });
        };
        let unreadable = |error: serde_json::Error| format!("the report of {} cannot be read: {error}", broker.address);
        Ok(Fetched {
            report: Report::decode(&answer.body).map_err(unreadable)?,
            conflicts: answer.get(conflicts::FIELD).map(serde_json::from_str).transpose().map_err(unreadable)?,
            is_restricted: answer.get(RESTRICTED) == Some("true"),
        })
    }

    pub fn runtime_info(&self, address: &str) -> Outcome<BTreeMap<String, String>> {
        Ok(self.get::<KvTable>(address, request::GET_BROKER_RUNTIME_INFO, &[])?.table)
    }

    /// Whether the broker at `address` is that of a `uringmq node`, whose other servers share its users.
    pub fn is_node(&self, address: &str) -> Outcome<bool> {
        Ok(self.runtime_info(address)?.contains_key(IS_NODE))
    }

    pub fn tier_status(&self, address: &str) -> Outcome<TierStatus> {
        let answer = self.ok(address, request::GET_TIER_STATUS, &[], b"")?;
        serde_json::from_slice(&answer.body)
            .map_err(|error| format!("the tier status of {address} cannot be read: {error}").into())
    }

    /// Fetches the reports for one topic, or for all topics if `topic` is `None`. Fails if the topic does not exist.
    /// Warns of members that disagree, because their lag looks healthy.
    pub fn reports_of(&self, topic: Option<&str>) -> Outcome<(Scope, Vec<Report>)> {
        let scope = topic.map_or(Scope::All, |topic| Scope::Topic(topic.to_owned()));
        let (reports, conflicts) = self.reports_with_conflicts(&scope)?;
        for conflict in &conflicts {
            self.warn(format!("group {}: {}", conflict.group, conflict.text));
        }
        if let Some(topic) = topic
            && reports.iter().all(|report| report.topics.is_empty())
        {
            return Err(format!("topic {topic} does not exist").into());
        }
        Ok((scope, reports))
    }

    /// Fetches one report per broker group. Failed brokers cause only warnings, unless all brokers fail. A user
    /// without rights on the cluster gets only their own topics and groups, with a warning.
    pub fn reports(&self, scope: &Scope) -> Outcome<Vec<Report>> {
        self.reports_with_conflicts(scope).map(|(reports, _)| reports)
    }

    pub(crate) fn reports_with_conflicts(&self, scope: &Scope) -> Outcome<(Vec<Report>, Vec<Conflict>)> {
        let mut conflicts = Vec::new();
        let mut is_restricted = false;
        let (mut reports, mut failures) = (Vec::new(), Vec::new());
        for broker in self.leaders()? {
            match self.fetch_report(&broker, scope, Rows::Visible) {
                Ok(fetched) => {
                    reports.push(fetched.report);
                    conflicts.extend(fetched.conflicts.into_iter().flatten());
                    is_restricted |= fetched.is_restricted;
                }
                Err(failure) => failures.push(failure),
            }
        }
        if reports.is_empty()
            && let Some(failure) = failures.pop()
        {
            return Err(failure);
        }
        for failure in failures {
            self.warn_of_unseen(failure.text);
        }
        if is_restricted {
            if *scope == Scope::All && reports.iter().all(|it| it.topics.is_empty() && it.groups.is_empty()) {
                let text =
                    "this user has no permission to see any topic or group that exists; it needs Sub or Get on one";
                return Err(Failure { text: text.to_owned(), code: Some(response::NO_PERMISSION) });
            }
            self.warn("only the topics and groups that this user has rights on are shown".to_owned());
        }
        for report in reports.iter().filter(|report| report.omitted > 0) {
            self.warn(format!("{} left out {} rows of idle topics and small lags", report.node.name, report.omitted));
        }
        Ok((reports, conflicts))
    }
}
