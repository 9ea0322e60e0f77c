//! Saved connection options. A profile names the files with credentials, but never holds a password.
use crate::error::{Error, Result};
use crate::options::Connection;
use crate::output::Output;
use clap::Subcommand;
use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::path::PathBuf;
use uringmq_base::text_file;

/// The profile that applies if neither a profile nor a NameServer is named.
pub(crate) const DEFAULT: &str = "default";

type Profiles = BTreeMap<String, Connection>;

#[derive(Subcommand)]
pub(crate) enum Command {
    /// Save, list or delete connection options under a name
    #[command(subcommand)]
    Profile(Action),
}

#[derive(Subcommand)]
pub(crate) enum Action {
    /// Save -n and the options for TLS and credentials that are given; the name "default" applies without --profile
    Save {
        /// The profile
        #[arg(id = "NAME")]
        name: String,
        /// Drop the saved options that are not given
        #[arg(long)]
        replace: bool,
    },
    /// List the profiles
    List,
    /// Delete a profile
    Delete {
        /// The profile
        #[arg(id = "NAME")]
        name: String,
    },
}

fn path() -> Option<PathBuf> {
    let variable = |name| std::env::var_os(name).filter(|value| !value.is_empty()).map(PathBuf::from);
    Some(variable("XDG_CONFIG_HOME").or_else(|| Some(variable("HOME")?.join(".config")))?.join("uringmq/profiles.json"))
}

pub(crate) fn load() -> Result<Profiles> {
    let Some(path) = path() else { return Ok(Profiles::new()) };
    let parse =
        |text: String| serde_json::from_str(&text).map_err(|error| io::Error::new(ErrorKind::InvalidData, error));
    match text_file::read(&path).and_then(parse) {
        // A script that runs with another user's HOME must not fail for a file that it does not need.
        Err(error)
            if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory | ErrorKind::PermissionDenied) =>
        {
            Ok(Profiles::new())
        }
        loaded => loaded.map_err(|cause| Error::File { path, cause }),
    }
}

impl Command {
    pub(crate) fn run(&self, given: &Connection, out: &Output<'_>) -> Result<()> {
        let (Self::Profile(action), mut all) = (self, load()?);
        match action {
            Action::List => return out.finish(all),
            Action::Save { name, replace } => {
                if *replace {
                    all.remove(name);
                }
                let saved = all.entry(name.clone()).or_default();
                *saved = given.to_profile(saved);
            }
            Action::Delete { name } => _ = all.remove(name).ok_or_else(|| Error::UnknownProfile(name.clone()))?,
        }
        let path = path().ok_or(Error::Usage("neither HOME nor XDG_CONFIG_HOME is set"))?;
        let text = serde_json::to_string_pretty(&all).expect("profiles are serializable") + "\n";
        uringmq_security::write_private(&path, text.as_bytes()).map_err(|cause| Error::File { path, cause })?;
        out.finish(all)
    }
}
