//! Asks the operator before a subcommand destroys something.
use crate::error::{Error, Result};
use crate::output::Output;
use crate::targets::Changed;
use clap::Args;
use serde_json::json;
use std::io::{IsTerminal, stderr, stdin};

/// The flags of a subcommand that deletes.
#[derive(Args)]
#[group(skip)]
pub(crate) struct Confirmation {
    /// Only say what would be deleted. The right to delete is not checked
    #[arg(long)]
    dry_run: bool,
    /// Do not ask at a terminal; elsewhere nothing is asked
    #[arg(long)]
    yes: bool,
}

impl Confirmation {
    /// Whether somebody reads the note before anything is deleted.
    pub(crate) fn is_preview(&self) -> bool {
        // A program that captures the output would wait for the answer to a question that nobody sees.
        self.dry_run || (!self.yes && stdin().is_terminal() && stderr().is_terminal())
    }

    /// Notes `what` is deleted, and asks if there is a terminal. Then calls `delete`, and prints its result.
    pub(crate) fn run(
        &self,
        what: &str,
        out: &Output<'_>,
        delete: impl FnOnce() -> Result<Vec<Changed>>,
    ) -> Result<()> {
        let is_preview = self.is_preview();
        out.note(&format!("{} {what}", if is_preview { "would delete" } else { "deleting" }));
        if self.dry_run {
            return out.finish(json!({"dryRun": true}));
        }
        if is_preview && !is_confirmed("Delete it?")? {
            return Err(Error::DeletionNotConfirmed);
        }
        out.finish(delete()?)
    }
}

/// Asks at the terminal. Without one, nobody has confirmed.
pub(crate) fn is_confirmed(question: &str) -> Result<bool> {
    if !stdin().is_terminal() {
        return Ok(false);
    }
    eprint!("{question} [y/N] ");
    let mut line = String::new();
    stdin().read_line(&mut line).map_err(Error::Input)?;
    Ok(["y", "yes"].iter().any(|word| line.trim().eq_ignore_ascii_case(word)))
}
