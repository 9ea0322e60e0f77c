//! The options that Apache's start scripts pass to Java, from `JAVA_OPT` and `JAVA_OPT_EXT`. Compose files and manifests
//! that were written for Apache use them to place the store, to name the NameServers and to turn on TLS.
#![expect(clippy::disallowed_methods, reason = "runs before the shards start")]
use std::path::{Path, PathBuf};
use std::sync::LazyLock;

pub(super) const VARIABLES: [&str; 2] = ["JAVA_OPT", "JAVA_OPT_EXT"];
pub(super) const USER_HOME: &str = "user.home";
/// What the servers keep in the home directory by default.
const IN_HOME: [&str; 3] = ["store", "namesrv", "DLedgerController"];

#[derive(Debug, PartialEq, Eq)]
pub(super) struct JavaOption {
    pub variable: &'static str,
    /// The name of a system property, or any other option up to its `=`.
    pub name: String,
    /// The value of a system property, as in `-Dname=value`.
    pub value: Option<String>,
}

/// Apache's scripts split the variables at white space, and do not interpret quotes.
fn parse(variable: &'static str, text: &str) -> Vec<JavaOption> {
    let option = |word: &str| {
        let (name, value) = word.split_once('=').unwrap_or((word, ""));
        match name.strip_prefix("-D") {
            Some(name) => JavaOption { variable, name: name.to_owned(), value: Some(value.to_owned()) },
            None => JavaOption { variable, name: name.to_owned(), value: None },
        }
    };
    // Quotes around the whole variable are a common slip in a compose file's list of variables.
    text.trim().trim_matches(['"', '\'']).split_whitespace().map(option).collect()
}

/// This process's options. Of two with one name, the later counts.
pub(super) fn all() -> &'static [JavaOption] {
    static ALL: LazyLock<Vec<JavaOption>> = LazyLock::new(|| {
        let read = |variable| parse(variable, &std::env::var_os(variable).unwrap_or_default().to_string_lossy());
        VARIABLES.into_iter().flat_map(read).collect()
    });
    &ALL
}

fn given_home() -> Option<&'static Path> {
    let value = all().iter().rfind(|option| option.name == USER_HOME)?.value.as_deref()?;
    (!value.is_empty()).then(|| Path::new(value))
}

/// The directory in which `entry` lies by default. That is `user.home`, unless the user's `own` home has the entry: a
/// release that ignored `user.home` has put its data there.
pub(super) fn home_for(entry: &str, own: PathBuf) -> PathBuf {
    match given_home() {
        Some(given) if !own.join(entry).exists() => given.to_owned(),
        _ => own,
    }
}

/// The entries for which [`home_for`] passes over `user.home`.
pub(super) fn kept_in(own: &Path) -> Vec<PathBuf> {
    if given_home().is_none_or(|given| given == own) {
        return Vec::new();
    }
    IN_HOME.iter().map(|entry| own.join(entry)).filter(|path| path.exists()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn options_are_split_as_by_apaches_scripts() {
        let parsed = parse("JAVA_OPT", " \"-Xmx1g  -Duser.home=/data -XX:A=b -Dx=y=z -Dflag\" ");
        let pairs = Vec::from_iter(parsed.iter().map(|option| (&*option.name, option.value.as_deref())));
        let properties = [("x", Some("y=z")), ("flag", Some(""))];
        assert_eq!(
            pairs,
            [[("-Xmx1g", None), ("user.home", Some("/data")), ("-XX:A", None)].as_slice(), &properties].concat()
        );
    }
}
