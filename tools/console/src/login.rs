//! Console authentication and sessions. The page sends the session token in a header. The token is not a cookie, so a
//! browser never attaches it to another site's request or sends it to another port of this host.
use crate::Port;
use std::collections::{HashMap, VecDeque};
use std::io::{self, ErrorKind};
use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};
use thiserror::Error;
use tracing::warn;
use uringmq_base::text_file;
use uringmq_proto::body::identity::RandomId;
use uringmq_security::acl::AclStore;
use uringmq_security::config::Secret;
use uringmq_security::signature::Credentials;
use uringmq_security::tls::TlsError;
use uringmq_security::tls::certificates::generate_secret;
use uringmq_security::write_private;

pub(crate) const USER: &str = "admin";
const SESSION_MAX: Duration = Duration::from_secs(12 * 3600);
/// At this limit, a new login ends the oldest session.
const SESSIONS_MAX: usize = 256;
/// The maximum number of failed logins per IP address within `FAILURES_SPAN`.
const FAILURES_MAX: u32 = 10;
const FAILURES_SPAN: Duration = Duration::from_secs(60);
const ADDRESSES_MAX: usize = 4096;

/// A server-side error that prevents a login.
#[derive(Debug, Error)]
pub(crate) enum LoginError {
    #[error("{path}: {cause}")]
    PasswordFile { path: PathBuf, cause: io::Error },
    #[error(transparent)]
    Random(#[from] TlsError),
}

/// The password of `admin` while ACL is off.
#[derive(Clone)]
pub struct Password {
    pub configured: Secret,
    /// The file that holds a generated password if none is configured.
    pub file: PathBuf,
}

impl Password {
    pub(crate) fn is_configured(&self) -> bool {
        self.configured.of_user(USER).is_some()
    }

    /// Returns the admin's credentials, generating the password file if needed. Blocks on file I/O. The file is read on
    /// every call, so that replacing or removing it ends all sessions.
    fn credentials(&self) -> Result<Credentials, LoginError> {
        static WRITING: Mutex<()> = Mutex::new(());
        let _writing = WRITING.lock();
        let failed = |cause| LoginError::PasswordFile { path: self.file.clone(), cause };
        if let Some(configured) = self.configured.of_user(USER) {
            return Ok(configured);
        }
        let mut text = text_file::read(&self.file).or_else(|error| {
            if error.kind() == ErrorKind::NotFound { Ok(String::new()) } else { Err(failed(error)) }
        })?;
        if text.contains(char::REPLACEMENT_CHARACTER) {
            return Err(failed(io::Error::new(ErrorKind::InvalidData, "the password is not UTF-8")));
        }
        if text.trim().is_empty() {
            text = generate_secret()? + "\n";
            write_private(&self.file, text.as_bytes()).map_err(failed)?;
        }
        Ok(Credentials::new(USER, text.trim()))
    }

    /// Returns `None` unless `given` may use the console. With ACL any user may, because the brokers authorize each
    /// request.
    pub(crate) fn admit(&self, users: &AclStore, given: &Credentials) -> Result<Option<Login>, LoginError> {
        let id = if users.authenticates() {
            users.table().logged_in(given).map(|user| user.login_id())
        } else {
            self.credentials()?.matches(given).then_some(None)
        };
        Ok(id.map(|id| Login { user: given.clone(), id }))
    }
}

/// A session lasts while [`Password::admit`] still gives the same login.
#[derive(Clone, PartialEq)]
pub(crate) struct Login {
    pub user: Credentials,
    id: Option<RandomId>,
}

/// Generates the password file, if one is needed, once the broker has opened its store.
pub(crate) async fn prepare(port: Arc<Port>) {
    let Some(seen) = port.settings.servers[0].ask(false).await else { return };
    if seen.broker.is_some_and(|broker| !broker.users.authenticates()) {
        let write = move || {
            port.settings
                .console
                .iter()
                .filter_map(|password| password.credentials().err())
                .for_each(|why| warn!("failed to prepare the console password; logins will fail: {why}"))
        };
        tokio::task::spawn_blocking(write);
    }
}

#[derive(Default)]
pub(crate) struct Sessions(Mutex<Tables>);

#[derive(Default)]
struct Tables {
    /// The open sessions as (token, login, login time), oldest first.
    open: VecDeque<(Credentials, Login, Instant)>,
    attempts: HashMap<IpAddr, (Instant, u32)>,
}

impl Sessions {
    fn tables(&self) -> MutexGuard<'_, Tables> {
        self.0.lock().expect("a panic ends the process")
    }

    /// Whether `from` may attempt another login. The attempt counts as failed unless [`Sessions::succeeded`] is called.
    pub(crate) fn may_try(&self, from: IpAddr, now: Instant) -> bool {
        let attempts = &mut self.tables().attempts;
        attempts.retain(|_, (first, _)| now.duration_since(*first) < FAILURES_SPAN);
        if attempts.len() >= ADDRESSES_MAX && !from.is_loopback() {
            return false;
        }
        let (_, count) = attempts.entry(from).or_insert((now, 0));
        *count = count.saturating_add(1);
        *count <= FAILURES_MAX
    }

    pub(crate) fn succeeded(&self, from: IpAddr) {
        self.tables().attempts.entry(from).and_modify(|(_, count)| *count = count.saturating_sub(1));
    }

    /// Opens a session after a successful login and returns its token.
    pub(crate) fn open(&self, login: Login, from: IpAddr, now: Instant) -> Result<String, LoginError> {
        let token = generate_secret()?;
        self.succeeded(from);
        let mut tables = self.tables();
        if tables.open.len() == SESSIONS_MAX {
            tables.open.pop_front();
        }
        tables.open.push_back((Credentials::new("", &token), login, now));
        Ok(token)
    }

    pub(crate) fn login(&self, token: &str, now: Instant) -> Option<Login> {
        let token = Credentials::new("", token);
        self.tables()
            .open
            .iter()
            .find(|open| open.0.matches(&token) && now.duration_since(open.2) < SESSION_MAX)
            .map(|open| open.1.clone())
    }

    pub(crate) fn close(&self, token: &str) {
        let token = Credentials::new("", token);
        self.tables().open.retain(|open| !open.0.matches(&token));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sessions_expire_and_guesses_are_limited_for_each_address() {
        let (sessions, now, from) = (Sessions::default(), Instant::now(), IpAddr::from([10, 0, 0, 1]));
        assert!(sessions.may_try(from, now));
        let token = sessions.open(Login { user: Credentials::new("u", "p"), id: None }, from, now).unwrap();
        assert!(
            sessions.login(&token, now).is_some()
                && sessions.login("", now).is_none()
                && sessions.login(&token, now + SESSION_MAX).is_none()
        );
        assert_eq!((0..20).filter(|_| sessions.may_try(from, now)).count(), 10);
        assert!(sessions.may_try([10, 0, 0, 2].into(), now) && sessions.may_try(from, now + FAILURES_SPAN));
    }
}
