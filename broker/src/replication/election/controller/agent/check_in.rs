//! The broker's side of `CONTROLLER_CHECK_IN`. A starting broker neither registers nor sends heartbeats until the
//! controllers have confirmed that its store is the one that holds its broker id. A running broker repeats the request,
//! and keeps its [`Registration`] up to date.
//!
//! The store has a *serial*, which this module raises from time to time: first on disk, and then at the controllers.
//! They call a store *outdated* if its serial is lower than one that they have seen for its broker id. Its log then
//! counts as unverified, so it must catch up with a master before it may lead.
//!
//! The store also keeps a *record*, a copy of the controllers' state of the group. Controllers that have lost their
//! files learn the group from it. Their side is in `controller/src/identity/`.
//!
//! Of the [`Agent`], this uses `is_starting` (the broker has no role yet), `registered` (the controller has accepted
//! its address), and `leader` (the open connection to the leading controller). `files.kept` is the file with the broker
//! id, and `files.asking` the one with an id that was only applied for. Heartbeats report an unverified log by the
//! value `UNVERIFIED_LOG` in place of the confirm offset.
use super::{Agent, AskError, expect_ok};
use crate::control::identity::OwnGroup;
use crate::replication::election::controller::HeartbeatOffsets;
use crate::replication::election::controller::identity::{self, Identity, IdentityError};
use crate::replication::election::controller::registration_file::{Registration, RegistrationFile};
use std::io::ErrorKind;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};
use tracing::{debug, warn};
use uringmq_broker_rules::config::BrokerConfig;
use uringmq_broker_rules::findings::Level;
use uringmq_broker_rules::replication::view::Master;
use uringmq_broker_shard::base::stop_signal::StopHandle;
use uringmq_proto::body::controller::{BrokerReplicasInfo, Replica};
use uringmq_proto::body::identity::{Admission, Admitted, CheckIn, GroupRecord};
use uringmq_proto::codes::{request, response};
use uringmq_proto::fastjson;
use uringmq_proto::headers::controller::UNVERIFIED_LOG;
use uringmq_proto::in_sync::SyncStateVersion;

const FINDING: &str = "replicaIdentity";
/// How often the serial is raised while the log grows. A copy of the store that is younger counts as an unclean stop.
const SERIAL_PERIOD: Duration = Duration::from_secs(60);
/// How often controllers that do not know the request are asked again.
const UNSUPPORTED_PERIOD: Duration = Duration::from_secs(60);
/// How long the agent waits for the disk while it runs, and when the broker stops.
const SAVE_WAIT: Duration = Duration::from_millis(50);
const LAST_SAVE_WAIT: Duration = Duration::from_secs(2);

pub(super) struct CheckInState {
    group: OwnGroup,
    offsets: Arc<HeartbeatOffsets>,
    file: RegistrationFile,
    /// The controllers have called this store outdated at its start, so its log began as unverified.
    began_outdated: bool,
    /// The last response that admitted this store.
    admitted: Option<Admitted>,
    /// When the next check-in is due, unless the view changes from this version before.
    next: Option<(Instant, SyncStateVersion)>,
    raised: Option<Raised>,
}

/// When the serial was last raised, with the end of the log and the record at that time.
struct Raised {
    at: Instant,
    log_end: i64,
    record: GroupRecord,
}

impl CheckInState {
    pub(crate) fn new(config: &BrokerConfig, offsets: Arc<HeartbeatOffsets>) -> Self {
        CheckInState {
            group: OwnGroup::of(config),
            offsets,
            file: RegistrationFile::open(config),
            began_outdated: false,
            admitted: None,
            next: None,
            raised: None,
        }
    }

    fn log_end(&self) -> i64 {
        self.offsets.max_offset.load(Ordering::Relaxed)
    }

    fn record(&self) -> Option<&GroupRecord> {
        let saved = self.file.saved.as_ref().map(|saved| &saved.record);
        self.admitted.as_ref().map(|admitted| &admitted.record).or(saved)
    }

    fn mark_outdated(&mut self) {
        self.began_outdated = true;
        self.offsets.confirm_offset.store(UNVERIFIED_LOG, Ordering::Relaxed);
    }

    fn is_raise_due(&self) -> bool {
        let Some(last) = &self.raised else { return true };
        let has_log_changed = last.log_end != self.log_end();
        self.record() != Some(&last.record) || (has_log_changed && last.at.elapsed() >= SERIAL_PERIOD)
    }

    /// Starts to save a higher serial. An outdated store keeps its serial until it has caught up, so that it
    /// is recognized again after a restart.
    fn raise_serial(&mut self, broker_id: i64) {
        let Some(admitted) = &self.admitted else { return };
        let is_unverified = self.offsets.confirm_offset.load(Ordering::Relaxed) == UNVERIFIED_LOG;
        let group = self.group.identity();
        let has_caught_up = self.began_outdated && !is_unverified;
        if admitted.is_outdated && !has_caught_up {
            return;
        }
        let serial = self.file.serial().max(admitted.serial).saturating_add(1);
        let record = admitted.record.clone();
        let raised = Raised { at: Instant::now(), log_end: self.log_end(), record: record.clone() };
        let (cluster, name, confirmed_serial) = (group.cluster, group.name, admitted.serial);
        if self.file.begin_save(Registration { cluster, name, broker_id, serial, confirmed_serial, record }) {
            self.raised = Some(raised);
        }
    }
}

impl Agent {
    /// Returns the broker id once this store may use it. A copy of a live replica's store gets a new one.
    pub(super) fn claim_id(&mut self) -> Result<i64, AskError> {
        let is_claimed = self.registered || !self.is_starting;
        if is_claimed && let Some(id) = self.id {
            return Ok(id);
        }
        self.id = None;
        self.reconcile_id_files()?;
        let id = self.obtain_id()?;
        let path = self.files.kept.display().to_string();
        match self.send_check_in(id)? {
            Some(Admission::Admitted(admitted)) if admitted.is_outdated => {
                warn!(
                    id,
                    "this store is not the one that last ran with its broker id; it catches up before it may lead"
                );
                self.check_in.mark_outdated();
            }
            Some(Admission::Admitted(_) | Admission::Relearning(_)) => {}
            Some(Admission::HeldBy(holder)) => {
                self.forget_registration()?;
                remove(&self.files.asking).and_then(|()| remove(&self.files.kept))?;
                self.check_in.mark_outdated();
                let why =
                    format!("broker id {id} is in use at {holder}; this copy of its store joins as a new replica");
                return Err(AskError::NotAdmitted(why));
            }
            Some(Admission::Refused(why)) => return Err(AskError::NotAdmitted(why)),
            Some(Admission::UnknownId) => return Err(AskError::UnknownId { id, path }),
            None => {
                if let Some(holder) = self.other_holder(id)? {
                    // This copy gets the id if the holder dies, but lacks what that has acknowledged until then.
                    self.check_in.mark_outdated();
                    let why = format!(
                        "broker id {id} is in use at {holder}; to join as a new replica, delete {path} in this store"
                    );
                    return Err(AskError::NotAdmitted(why));
                }
            }
        }
        Ok(id)
    }

    /// Restores a lost or damaged `brokerIdentity` from the registration, if the controllers still list that id at this
    /// address. Otherwise a registration for another id is obsolete.
    fn reconcile_id_files(&mut self) -> Result<(), AskError> {
        let Some(id) = self.check_in.file.saved.as_ref().map(|saved| saved.broker_id) else { return Ok(()) };
        let (cluster, broker) = (self.endpoint.cluster.clone(), self.endpoint.broker.clone());
        let found = identity::read(&self.files.kept, &cluster, &broker);
        if matches!(&found, Ok(Some(kept)) if kept.id == id) {
            return Ok(());
        }
        if self.listed(id)?.is_some_and(|replica| self.is_own_address(&replica.broker_address)) {
            warn!(id, path = %self.files.kept.display(), "restoring the lost broker id");
            return Ok(identity::write(&self.files.kept, &Identity { cluster, broker, id, check_code: None })?);
        }
        Ok(found.and_then(|_| self.forget_registration())?)
    }

    fn forget_registration(&mut self) -> Result<(), IdentityError> {
        self.check_in.file.saved = None;
        self.check_in.admitted = None;
        remove(&self.check_in.file.path)
    }

    /// Refuses a view whose master has this broker's id at another address, so that two copies of a store never both
    /// lead.
    pub(super) fn check_master_address(&mut self, master: Option<&Master>) -> Result<(), AskError> {
        let is_copy = |master: &&Master| Some(master.id) == self.id && !self.is_own_address(&master.address);
        let Some(Master { id, address }) = master.filter(is_copy) else { return Ok(()) };
        if !self.registered {
            return Ok(()); // the registration will move the id to this address, or be refused
        }
        // A starting broker claims its id again, and a running one checks in at once.
        if self.is_starting {
            self.registered = false;
        }
        self.check_in.next = None;
        Err(AskError::NotAdmitted(format!("broker id {id} is in use at {address}")))
    }

    /// Checks a running broker in, and restarts it if it has lost its claim to the broker id.
    pub(super) fn check_in_if_due(&mut self, stop: &StopHandle) {
        if self.leader.is_none() || stop.requested() {
            return;
        }
        let Some(id) = self.id else { return };
        let is_due = self.check_in.next.is_none_or(|(at, seen)| at <= Instant::now() || seen != self.view.stamp());
        // A serial whose save has just finished is reported at once.
        let has_new_serial = self.check_in.file.finish_save(Duration::ZERO);
        if !has_new_serial && !is_due {
            return;
        }
        self.check_in.next = Some((Instant::now() + self.times.poll / 2, self.view.stamp()));
        match self.renew_claim(id) {
            Ok(true) => {}
            Ok(false) => {
                warn!(id, "another copy of this store has used its broker id; restarting the broker");
                self.lease.revoke();
                stop.request_restart();
            }
            Err(error) => debug!(%error, "failed to check in with the controller"),
        }
    }

    /// Returns whether this broker may go on with its id.
    fn renew_claim(&mut self, id: i64) -> Result<bool, AskError> {
        match self.send_check_in(id)? {
            None => {
                self.check_in.next = Some((Instant::now() + UNSUPPORTED_PERIOD, self.view.stamp()));
                return Ok(self.other_holder(id)?.is_none());
            }
            Some(Admission::HeldBy(_)) => return Ok(false),
            Some(Admission::Admitted(now)) if now.is_outdated && !self.check_in.began_outdated => return Ok(false),
            Some(Admission::Admitted(_)) if self.check_in.is_raise_due() => {
                self.check_in.raise_serial(id);
                if self.check_in.file.finish_save(SAVE_WAIT) {
                    self.send_check_in(id)?;
                }
            }
            Some(_) => {}
        }
        Ok(true)
    }

    /// Raises the serial when the broker stops, which outdates all copies that were taken while it ran. A second round
    /// saves the confirmation of the first, which outdates copies of the controllers' files too.
    pub(super) fn check_out(&mut self, stop: &StopHandle) {
        if stop.should_restart() {
            return;
        }
        let Some(id) = self.id else { return };
        self.check_in.file.finish_save(LAST_SAVE_WAIT);
        if let Err(error) = (0..2).try_for_each(|_| self.report_next_serial(id)) {
            debug!(%error, "failed to report the store's last serial");
        }
    }

    /// Uses only an open connection, so that absent controllers do not delay a stop.
    fn report_next_serial(&mut self, id: i64) -> Result<(), AskError> {
        self.check_in.raise_serial(id);
        if !self.check_in.file.finish_save(LAST_SAVE_WAIT) {
            return Ok(());
        }
        let code = request::CONTROLLER_CHECK_IN;
        let body = self.check_in_body(id);
        let Some(leader) = self.leader.as_mut() else { return Ok(()) };
        let answer = expect_ok(code, leader.call(code, &[], &body).map_err(unreadable(code))?)?;
        if let Admission::Admitted(admitted) = serde_json::from_slice(&answer.body).map_err(unreadable(code))? {
            self.check_in.admitted = Some(admitted);
        }
        Ok(())
    }

    fn check_in_body(&self, broker_id: i64) -> Vec<u8> {
        let state = &self.check_in;
        let body = CheckIn {
            group: state.group.identity(),
            broker_id,
            address: self.address.clone(),
            is_starting: self.is_starting,
            serial: state.file.serial(),
            confirmed_serial: state.file.saved.as_ref().map_or(0, |saved| saved.confirmed_serial),
            log_epoch: state.offsets.epoch.load(Ordering::Relaxed) as i32,
            log_end: state.log_end(),
            record: state.record().cloned(),
        };
        serde_json::to_vec(&body).expect("numbers and texts")
    }

    /// Returns `None` if the controller does not know the request.
    fn send_check_in(&mut self, id: i64) -> Result<Option<Admission>, AskError> {
        let code = request::CONTROLLER_CHECK_IN;
        let body = self.check_in_body(id);
        let answer = self.ask(code, &[], &body)?;
        let admission = match answer.code {
            response::REQUEST_CODE_NOT_SUPPORTED => None,
            _ => Some(serde_json::from_slice(&expect_ok(code, answer)?.body).map_err(unreadable(code))?),
        };
        let (level, text) = self.finding(id, admission.as_ref());
        self.findings.set(FINDING, level, text);
        let mut group_id = None;
        if let Some(Admission::Admitted(admitted)) = &admission {
            group_id = admitted.group_id;
            self.reach.watch(&admitted.record.addresses, &self.address);
            self.check_in.began_outdated &= admitted.is_outdated;
            // A foreign store must not come to hold this group's record.
            let is_foreign = self.check_in.group.identity().contradicts(group_id);
            self.check_in.admitted = if is_foreign { None } else { Some(admitted.clone()) };
        }
        self.check_in.group.ids.at_controllers.replace(group_id);
        Ok(admission)
    }

    fn finding(&self, id: i64, admission: Option<&Admission>) -> (Level, String) {
        match admission {
            Some(Admission::Admitted(_)) => (Level::Fine, format!("the controllers know this store as broker {id}")),
            Some(Admission::Relearning(why) | Admission::Refused(why)) => (Level::Fault, why.clone()),
            Some(Admission::HeldBy(holder)) => (Level::Warning, format!("broker id {id} is in use at {holder}")),
            Some(Admission::UnknownId) => {
                (Level::Fault, AskError::UnknownId { id, path: self.files.kept.display().to_string() }.to_string())
            }
            None => {
                let text = "the controllers cannot recognize an old copy of a store, or recover from the loss of their \
                            files; replace them with UringMQ's";
                (Level::Warning, text.to_owned())
            }
        }
    }

    /// The address of another live broker with this id, according to a request that all controllers know.
    fn other_holder(&mut self, id: i64) -> Result<Option<String>, AskError> {
        let address = self.listed(id)?.filter(|replica| replica.alive).map(|replica| replica.broker_address);
        Ok(address.filter(|address| !self.is_own_address(address)))
    }

    fn listed(&mut self, id: i64) -> Result<Option<Replica>, AskError> {
        let (code, name) = (request::CONTROLLER_GET_SYNC_STATE_DATA, self.endpoint.broker.clone());
        let answer = expect_ok(code, self.ask(code, &[], &fastjson::to_vec(&[&name]))?)?;
        let mut all: BrokerReplicasInfo = fastjson::from_slice(&answer.body).map_err(unreadable(code))?;
        let group = all.replicas_info_table.remove(&name).unwrap_or_default();
        Ok(group.in_sync_replicas.into_iter().chain(group.not_in_sync_replicas).find(|one| one.broker_id == id))
    }

    /// Also accepts the IP address, under which a broker may be listed from before it advertised a name.
    pub(super) fn is_own_address(&self, address: &str) -> bool {
        address == self.address || address.parse() == Ok(self.endpoint.address)
    }
}

fn unreadable<E: ToString>(code: i32) -> impl Fn(E) -> AskError {
    move |error| AskError::Answer { code, why: error.to_string() }
}

fn remove(path: &Path) -> Result<(), IdentityError> {
    match std::fs::remove_file(path) {
        Err(source) if source.kind() != ErrorKind::NotFound => Err(IdentityError::Io { path: path.to_owned(), source }),
        _ => Ok(()),
    }
}
