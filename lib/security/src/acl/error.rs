//! Access control errors. Their texts become response remarks, and match Apache's where it has an equivalent.
//!
//! A JSON or YAML parser's error may contain a password, so no variant keeps such an error as its source.
use super::echo;
use crate::files::Lookalike;
use crate::yaml_depth::TooDeep;
use std::io;
use std::path::PathBuf;
use thiserror::Error;

/// Why the sender of a request is not authenticated.
#[derive(Debug, Error)]
pub enum AuthError {
    /// An unknown user gets this error too, so that names cannot be probed.
    #[error("check signature failed. User:{user} is not found, or has another password.")]
    BadSignature { user: String },
    #[error("User:{user} is disabled.")]
    Disabled { user: String },
}

/// Why a user, a policy or an account of ACL 1.0 is invalid.
#[derive(Debug, Error)]
pub enum RuleError {
    #[error("user '{name}': {source}")]
    InUser { name: String, source: Box<RuleError> },
    #[error("a user has no username")]
    NoUsername,
    #[error("password can not be blank")]
    BlankPassword,
    #[error("{field} has more than {limit} bytes, or a control character")]
    InvalidText { field: &'static str, limit: usize },
    #[error("{field} is '{}', not {} or {}", echo(.given), .choices[0], .choices[1])]
    UnknownChoice { field: &'static str, given: String, choices: [&'static str; 2] },
    #[error("The subject '{}' is not of the form User:name.", echo(.0))]
    InvalidSubject(String),

    #[error("The resource is null.")]
    NoResource,
    #[error(
        "The resource '{}' is not *, or Topic:, Group: or Cluster: and a name of at most {limit} bytes that may end \
         with *.",
        echo(.given)
    )]
    InvalidResource { given: String, limit: usize },
    #[error("The actions is empty.")]
    NoActions,
    #[error("The actions can not be Any.")]
    AnyAction,
    #[error("The action '{}' is none of All, {}.", echo(.given), .known.join(", "))]
    UnknownAction { given: String, known: &'static [&'static str] },
    #[error("sourceIps has {count} items, limit {limit}.")]
    TooManySources { count: usize, limit: usize },
    #[error("The source ip is invalid. '{}' is not an address or a CIDR range.", echo(.0))]
    InvalidSource(String),
    #[error("The decision is null or illegal. It must be Allow or Deny.")]
    InvalidDecision,
    #[error(
        "The policy has {entries} entries, {patterns} of them with *; the limits are {entries_max} and {patterns_max}."
    )]
    PolicyTooLarge { entries: usize, patterns: usize, entries_max: usize, patterns_max: usize },

    #[error("account '{}': {source}", echo(.access_key))]
    InAccount { access_key: String, source: Box<RuleError> },
    #[error("it is defined twice")]
    DuplicateAccount,
    #[error("there are more than {limit} accounts")]
    TooManyAccounts { limit: usize },
    #[error("accessKey and secretKey need at least {chars_min} characters")]
    ShortKey { chars_min: usize },
    #[error("'{}' is not name=PERMISSION", echo(.0))]
    InvalidGrant(String),
    #[error("the permission '{}' is not PUB, SUB, PUB|SUB or DENY", echo(.0))]
    UnknownPermission(String),
    #[error("more than {limit} white addresses")]
    TooManyWhiteAddresses { limit: usize },
    #[error("'{}' is not an address pattern", echo(.0))]
    InvalidWhiteAddress(String),

    #[error("The entry for '{}' can never match: {why}.", echo(.resource))]
    NeverMatches { resource: String, why: String },
    #[error("Group:%DLQ%* would apply to every group. For dead letters, write Topic:%DLQ%*.")]
    AllGroups,
    #[error(
        "{resource} has an entry with some of these actions for other sources; give the same sources, or --replace"
    )]
    OtherSources { resource: String },
}

/// Why the table of users cannot be loaded, changed or saved.
#[derive(Debug, Error)]
pub enum AclError {
    #[error("aclEnable and migrateAuthFromV1Enabled need aclFilePath or ROCKETMQ_HOME")]
    NoPlainFile,
    #[error("authenticationEnabled needs a first user: set initAuthenticationUser")]
    NoFirstUser,
    #[error(
        "these settings would bring back secrets that were replaced; use the current security directory, or make a new \
         one. To return to the old innerClientAuthenticationCredentials, start once without initAuthenticationUser"
    )]
    ReplacedSecrets,

    #[error("{path}: {source}")]
    Read { path: PathBuf, source: io::Error },
    #[error(
        "{path}: it is damaged at line {line} column {column}; restore a backup, or delete a last line that is cut off"
    )]
    Damaged { path: PathBuf, line: usize, column: usize },
    #[error("{path}: it has format {found}, and this release reads format {supported}")]
    UnknownFormat { path: PathBuf, found: u32, supported: u32 },
    #[error("{path}: {source}")]
    InvalidRule { path: PathBuf, source: RuleError },
    #[error("users and policies would take {bytes} bytes, limit {limit}")]
    TooLarge { bytes: usize, limit: usize },
    #[error("cannot save {path}: {source}")]
    Save { path: PathBuf, source: io::Error },

    #[error("the master's list is not valid JSON")]
    MasterListNotJson,
    #[error("the master shows no passwords; it needs authenticationEnabled and this broker's inner user")]
    MasterHidesPasswords,
    #[error(transparent)]
    InvalidMasterRule(RuleError),

    #[error("cannot read the ACL file {path}: {source}")]
    ReadPlainFile { path: PathBuf, source: io::Error },
    #[error("{path} is not UTF-8; save the file as UTF-8")]
    NotUtf8 { path: PathBuf },
    #[error("{path}{}: {source}", position(*.line_and_column))]
    Yaml { path: PathBuf, line_and_column: Option<(usize, usize)>, source: YamlError },
    #[error("{path} has no account")]
    NoAccounts { path: PathBuf },
    #[error("there is no such account")]
    UnknownAccount,
    #[error("aclFileFullPath is not one of this broker's ACL files")]
    UnknownFile,
    #[error("header field {0} is missing")]
    MissingField(&'static str),
}

fn position(line_and_column: Option<(usize, usize)>) -> String {
    line_and_column.map(|(line, column)| format!(" line {line} column {column}")).unwrap_or_default()
}

/// Why an ACL 1.0 file cannot be parsed. The error never quotes the file, which contains secrets.
#[derive(Debug, Error)]
pub enum YamlError {
    #[error("a value of the wrong type")]
    WrongType,
    #[error("an unknown key; the keys here are {expected}")]
    UnknownKey { expected: String },
    #[error("an account without {0}")]
    MissingKey(&'static str),
    #[error("invalid YAML, such as a tab, a repeated key or wrong indentation")]
    Syntax,
    #[error(transparent)]
    Lookalike(Lookalike),
    #[error(transparent)]
    TooDeep(TooDeep),
}
