//! ACL 1.0: converts the accounts in `plain_acl.yml` to users, and handles the requests that edit the file. All file
//! access here is blocking.
#![expect(clippy::disallowed_methods, reason = "callers run it outside the shards")]
use super::error::{AclError, RuleError, YamlError};
use super::ineffective;
use super::policy::{Actions, Entry, Kind, Policy, Resource};
use super::table::{Table, USERS_MAX, User};
use crate::files::Lookalike;
use crate::signature::Credentials;
use crate::yaml_depth;
use serde::{Deserialize, Serialize};
use std::collections::{HashMap, HashSet};
use std::path::{Path, PathBuf};
use std::time::{SystemTime, UNIX_EPOCH};
use tracing::warn;
use uringmq_base::{kept_files, text_file};
use uringmq_proto::codes::request;
use uringmq_proto::command::OwnedCommand;
use uringmq_proto::names;

const KEY_CHARS_MIN: usize = 7;
const DEPTH_MAX: usize = 8;

/// The contents of one ACL 1.0 file. Unknown keys are rejected, because a misspelt `topicPerms` would silently drop a
/// DENY.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(super) struct Document {
    #[serde(skip_serializing_if = "Option::is_none")]
    global_white_remote_addresses: Option<Vec<String>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    accounts: Option<Vec<Account>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    data_version: Option<Vec<Version>>,
}

#[derive(Clone, Copy, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Version {
    counter: i64,
    timestamp: i64,
}

#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct Account {
    access_key: String,
    secret_key: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    white_remote_address: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    admin: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    default_topic_perm: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    default_group_perm: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    topic_perms: Option<Vec<String>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    group_perms: Option<Vec<String>>,
}

/// Converts an ACL 1.0 permission to policy entries. Publishing or reading is explicitly denied unless granted, so that
/// the account's default permission cannot grant it.
fn entries(resource: &Resource, permission: &str) -> Result<Vec<Entry>, RuleError> {
    let reads = Actions::SUB | Actions::GET;
    let allowed = match permission.replace(' ', "").as_str() {
        "PUB" => Actions::PUB,
        "SUB" => reads,
        "PUB|SUB" | "SUB|PUB" => Actions::PUB | reads,
        "DENY" => return Ok(vec![Entry::new(resource.clone(), Actions::ALL, false)]),
        other => return Err(RuleError::UnknownPermission(other.to_owned())),
    };
    // Deny only Pub or the read actions: denying Update too would fail a check for "Sub or Update".
    let denied = [Actions::PUB, reads].into_iter().find(|actions| actions.meets(allowed.complement()));
    let deny = denied.map(|denied| Entry::new(resource.clone(), denied, false));
    Ok(deny.into_iter().chain([Entry::new(resource.clone(), allowed, true)]).collect())
}

impl Account {
    fn user(&self) -> Result<User, RuleError> {
        if [&self.access_key, &self.secret_key].iter().any(|key| key.chars().count() < KEY_CHARS_MIN) {
            return Err(RuleError::ShortKey { chars_min: KEY_CHARS_MIN });
        }
        let mut user = User::new(Credentials::new(&self.access_key, &self.secret_key), self.admin == Some(true));
        user.white.add(self.white_remote_address.as_deref().unwrap_or_default())?;
        let mut custom = Vec::new();
        // Every account may write traces and use the read-only admin commands.
        let mut default = vec![
            Entry::new(Resource::literal(Kind::Topic, names::TRACE_TOPIC), Actions::PUB, true),
            Entry::new(Resource::all(Kind::Cluster), Actions::GET, true),
        ];
        for (kind, listed, fallback) in [
            (Kind::Topic, &self.topic_perms, &self.default_topic_perm),
            (Kind::Group, &self.group_perms, &self.default_group_perm),
        ] {
            for item in listed.iter().flatten() {
                let (name, permission) = item.split_once('=').ok_or_else(|| RuleError::InvalidGrant(item.clone()))?;
                custom.extend(entries(&Resource::literal(kind, name.trim()), permission)?);
            }
            if let Some(permission) = fallback.as_deref().filter(|text| !text.trim().is_empty()) {
                default.extend(entries(&Resource::all(kind), permission)?);
            }
        }
        user.policies = [Policy::new(custom)?, Policy::new(default)?];
        Ok(user)
    }

    /// Overwrites the fields that are present in the request.
    fn update(&mut self, cmd: &OwnedCommand) {
        let text = |field| cmd.get(field).map(str::to_owned);
        let list = |field| cmd.get(field).map(items);
        self.secret_key = text("secretKey").filter(|text| !text.is_empty()).unwrap_or(self.secret_key.clone());
        self.admin = cmd.get("admin").map(|text| text.eq_ignore_ascii_case("true")).or(self.admin);
        self.white_remote_address = text("whiteRemoteAddress").or(self.white_remote_address.take());
        self.default_topic_perm = text("defaultTopicPerm").or(self.default_topic_perm.take());
        self.default_group_perm = text("defaultGroupPerm").or(self.default_group_perm.take());
        self.topic_perms = list("topicPerms").or(self.topic_perms.take());
        self.group_perms = list("groupPerms").or(self.group_perms.take());
    }
}

/// Splits at the commas outside braces.
fn items(text: &str) -> Vec<String> {
    let mut in_braces = false;
    let is_separator = |c: char| {
        in_braces = c == '{' || (in_braces && c != '}');
        c == ',' && !in_braces
    };
    text.split(is_separator).map(str::trim).filter(|item| !item.is_empty()).map(str::to_owned).collect()
}

/// The location of the ACL 1.0 files.
pub(super) struct AclPaths {
    pub(super) main: PathBuf,
    /// A directory with additional ACL files.
    pub(super) more: Option<PathBuf>,
}

/// The path and contents of each ACL file, main file first.
pub(super) type Texts = Vec<(PathBuf, String)>;

impl AclPaths {
    pub(super) fn read(&self) -> Result<Texts, AclError> {
        let paths = kept_files::list(&self.main, || self.find())?;
        let absent_main = (paths.first() != Some(&self.main)).then(|| Ok((self.main.clone(), String::new())));
        absent_main.into_iter().chain(paths.into_iter().map(read)).collect()
    }

    /// The files to read. The main file may be missing only if there are others.
    fn find(&self) -> Result<Vec<PathBuf>, AclError> {
        let mut paths = Vec::new();
        self.more.iter().filter(|dir| dir.is_dir()).try_for_each(|dir| find_yaml(dir, DEPTH_MAX, &mut paths))?;
        paths.sort();
        if self.main.exists() || paths.is_empty() {
            paths.insert(0, self.main.clone());
        }
        Ok(paths)
    }
}

fn read(path: PathBuf) -> Result<(PathBuf, String), AclError> {
    let text = text_file::read(&path).map_err(|source| AclError::ReadPlainFile { path: path.clone(), source })?;
    Ok((path, text))
}

fn find_yaml(dir: &Path, depth: usize, found: &mut Vec<PathBuf>) -> Result<(), AclError> {
    let failed = |source| AclError::Read { path: dir.to_owned(), source };
    for entry in std::fs::read_dir(dir).map_err(failed)? {
        let path = entry.map_err(failed)?.path();
        // Skip hidden entries, because a Kubernetes volume has a second copy of each file in a hidden directory.
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        if name.starts_with('.') || name == "tools.yml" {
            continue;
        }
        if path.is_dir() && depth > 0 {
            find_yaml(&path, depth - 1, found)?;
        } else if name.ends_with(".yml") || name.ends_with(".yaml") {
            found.push(path);
        }
    }
    Ok(())
}

/// Classifies the YAML parser's error message, without keeping any text from the file.
fn fault_of(message: &str) -> YamlError {
    let is_missing = |key: &&str| message.contains(&format!("missing field `{key}`"));
    if message.contains("invalid type: ") || message.contains("invalid value: ") {
        YamlError::WrongType
    } else if let Some((_, list)) = message.rsplit_once("`, expected one of ") {
        YamlError::UnknownKey { expected: list.split(" at line").next().unwrap_or_default().to_owned() }
    } else if let Some(key) = ["accessKey", "secretKey"].into_iter().find(is_missing) {
        YamlError::MissingKey(key)
    } else {
        YamlError::Syntax
    }
}

/// The parsed ACL files, main file first.
#[derive(Clone, Default)]
pub(super) struct Files(pub(super) Vec<(PathBuf, Document)>);

impl Files {
    pub(super) fn parse(texts: &Texts) -> Result<Self, AclError> {
        let parse = |(path, text): &(PathBuf, String)| {
            let too_deep =
                |why| AclError::Yaml { path: path.clone(), line_and_column: None, source: YamlError::TooDeep(why) };
            yaml_depth::check(text).map_err(too_deep)?;
            let parsed = serde_norway::from_str::<Option<Document>>(text);
            let has_invalid_bytes = text.contains(char::REPLACEMENT_CHARACTER);
            // Do not pass on the parser's message, which may contain a secret.
            let wrong = |error: serde_norway::Error| AclError::Yaml {
                path: path.clone(),
                line_and_column: error.location().map(|at| (at.line(), at.column())),
                source: Lookalike::find(text).map_or_else(|| fault_of(&error.to_string()), YamlError::Lookalike),
            };
            // A few characters of a comment in GBK are line breaks in UTF-8.
            if parsed.is_err() && has_invalid_bytes {
                return Err(AclError::NotUtf8 { path: path.clone() });
            }
            let document = parsed.map_err(wrong)?.unwrap_or_default();
            // Invalid UTF-8 is tolerated only in comments, which are not part of the parsed document.
            if has_invalid_bytes && document.to_text().contains(char::REPLACEMENT_CHARACTER) {
                return Err(AclError::NotUtf8 { path: path.clone() });
            }
            Ok((path.clone(), document))
        };
        texts.iter().map(parse).collect::<Result<_, AclError>>().map(Files)
    }

    /// The indexes of the files, by precedence. As in Apache's broker, the main file comes last.
    fn by_precedence(&self) -> impl Iterator<Item = usize> {
        (1..self.0.len()).chain([0])
    }

    pub(super) fn table(&self) -> Result<Table, AclError> {
        let mut table = Table::default();
        let mut sources = HashMap::new();
        for (path, document) in self.by_precedence().map(|index| &self.0[index]) {
            document.add_to(&mut table).map_err(|source| AclError::InvalidRule { path: path.clone(), source })?;
            for account in document.accounts.iter().flatten() {
                let used = *sources.entry(&account.access_key).or_insert(path);
                if used != path {
                    warn!(account = ?account.access_key, ?used, ignored = ?path, "an account is in two ACL files");
                }
            }
        }
        Ok(table)
    }

    /// Applies a request that updates or deletes an account or sets the global whitelist. Returns the indexes of the
    /// changed files, in the order in which they must be saved.
    pub(super) fn change(&mut self, cmd: &OwnedCommand) -> Result<Vec<usize>, AclError> {
        let key = cmd.get("accessKey").unwrap_or_default();
        let holders = Vec::from_iter(self.by_precedence().filter(|index| self.0[*index].1.holds(key)));
        let indexes = match (cmd.code, cmd.get("aclFileFullPath").filter(|path| !path.is_empty())) {
            (request::UPDATE_AND_CREATE_ACL_CONFIG, _) => vec![holders.first().copied().unwrap_or(0)],
            (request::DELETE_ACL_CONFIG, _) if holders.is_empty() => return Err(AclError::UnknownAccount),
            // Delete the shadowed copies first, so that none takes effect if a later file cannot be saved.
            (request::DELETE_ACL_CONFIG, _) => holders.into_iter().rev().collect(),
            (_, None) => vec![0],
            (_, Some(path)) => {
                let found = self.0.iter().position(|file| file.0 == Path::new(path));
                vec![found.ok_or(AclError::UnknownFile)?]
            }
        };
        for (kind, field) in [(Kind::Topic, "topicPerms"), (Kind::Group, "groupPerms")] {
            let invalid = |source| AclError::InvalidRule { path: self.0[indexes[0]].0.clone(), source };
            let grants = items(cmd.get(field).unwrap_or_default());
            grants.iter().try_for_each(|grant| ineffective::check_grant(kind, grant)).map_err(invalid)?;
        }
        indexes.iter().try_for_each(|index| self.0[*index].1.change(key, cmd))?;
        Ok(indexes)
    }

    /// Writes one file, in UTF-8.
    pub(super) fn save(&self, index: usize) -> Result<(), AclError> {
        let (path, document) = &self.0[index];
        text_file::save(path, 0o600, |_| Ok(document.to_text().into_bytes()))
            .map_err(|source| AclError::Save { path: path.clone(), source })
    }
}

impl Document {
    fn holds(&self, key: &str) -> bool {
        self.accounts.iter().flatten().any(|account| account.access_key == key)
    }

    fn to_text(&self) -> String {
        serde_norway::to_string(self).expect("texts and lists")
    }

    fn change(&mut self, key: &str, cmd: &OwnedCommand) -> Result<(), AclError> {
        let is_new = !self.holds(key);
        let accounts = self.accounts.get_or_insert_default();
        match cmd.code {
            request::UPDATE_AND_CREATE_ACL_CONFIG => {
                accounts.extend(is_new.then(|| Account { access_key: key.to_owned(), ..Account::default() }));
                accounts.iter_mut().filter(|account| account.access_key == key).for_each(|account| account.update(cmd));
            }
            request::DELETE_ACL_CONFIG => accounts.retain(|account| account.access_key != key),
            _ => {
                let listed = cmd.get("globalWhiteAddrs").ok_or(AclError::MissingField("globalWhiteAddrs"))?;
                self.global_white_remote_addresses = Some(items(listed));
            }
        }
        let timestamp = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_millis() as i64;
        self.data_version = Some(vec![Version { counter: self.version().counter.saturating_add(1), timestamp }]);
        Ok(())
    }

    /// Adds this file's whitelist and accounts to `table`, skipping accounts already loaded from another file.
    fn add_to(&self, table: &mut Table) -> Result<(), RuleError> {
        self.global_white_remote_addresses.iter().flatten().try_for_each(|pattern| table.white.add(pattern))?;
        let mut keys = HashSet::new();
        for account in self.accounts.iter().flatten() {
            let in_account =
                |error| RuleError::InAccount { access_key: account.access_key.clone(), source: Box::new(error) };
            if !keys.insert(&account.access_key) {
                return Err(in_account(RuleError::DuplicateAccount));
            }
            if table.user(&account.access_key).is_some() {
                continue;
            }
            if table.users.len() == USERS_MAX {
                return Err(RuleError::TooManyAccounts { limit: USERS_MAX });
            }
            table.put(account.user().map_err(in_account)?);
        }
        Ok(())
    }

    pub(super) fn version(&self) -> Version {
        self.data_version.iter().flatten().next().copied().unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn table(text: &str) -> Result<Table, AclError> {
        Files::parse(&vec![("acl.yml".into(), text.to_owned())])?.table()
    }

    #[test]
    fn a_listed_permission_replaces_the_default() {
        let table = table(
            "globalWhiteRemoteAddresses:\naccounts:\n- accessKey: RocketMQ\n  secretKey: 01234567\n  whiteRemoteAddress:\n  \
             defaultTopicPerm: PUB|SUB\n  topicPerms:\n  - a=DENY\n  - b=SUB\n  - c=PUB\n  groupPerms:\n  - g=SUB\n",
        )
        .unwrap();
        let user = table.user("RocketMQ").unwrap();
        assert_eq!(user.credentials.secret(), "01234567");
        let may = |kind, name, actions| user.decide(kind, name, actions, [1; 4].into()).is_some_and(Entry::allows);
        let rights =
            |name| [Actions::PUB, Actions::SUB | Actions::UPDATE].map(|actions| may(Kind::Topic, name, actions));
        assert_eq!(["a", "b", "c", "d"].map(rights), [[false, false], [false, true], [true, false], [true, true]]);
        assert!(may(Kind::Group, "g", Actions::SUB) && !may(Kind::Group, "h", Actions::SUB));
        assert!(!may(Kind::Topic, "d", Actions::DELETE) && !may(Kind::Cluster, "c", Actions::UPDATE));
    }

    #[test]
    fn an_error_names_its_cause_without_the_secret() {
        let account = "accounts:\n- accessKey: RocketMQ\n  secretKey: topsecret\n";
        for (text, why) in [
            (format!("{account}  topicperms: [a=DENY]"), "acl.yml line 4"),
            (format!("{account}  topsecret: 1"), "an unknown key; the keys here are `accessKey`, `secretKey`"),
            (format!("{account}  admin: topsecret"), "acl.yml line 4 column 10: a value of the wrong type"),
            (format!("{account}\tadmin: true"), "invalid YAML"),
            (format!("{account}- accessKey: topsecret"), "an account without secretKey"),
            (format!("{account}  topicPerms: [a=pub]"), "'pub' is not PUB"),
            (format!("{account}{}", &account[10..]), "twice"),
            (account.replace("RocketMQ", "short"), "at least 7"),
        ] {
            let error = table(&text).unwrap_err();
            assert!(error.to_string().contains(why), "{error}");
            assert!(!format!("{error} {error:?}").contains("topsecret"), "{error:?}");
        }
        assert!(table("# nothing yet\n").unwrap().users.is_empty());
    }
}
