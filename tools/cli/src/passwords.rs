//! Reads passwords from a file or a prompt, because the command line is visible to other users and stays in the shell's
//! history.
use crate::error::{Error, Result};
use console::Term;
use std::path::Path;
use uringmq_base::text_file;

/// Returns the first line of the file that `flag` names.
pub(crate) fn from_file(flag: &'static str, path: &str) -> Result<String> {
    let failed = |cause| Error::PasswordFile { flag, path: path.to_owned(), cause };
    let text = text_file::read(Path::new(path)).map_err(failed)?;
    Ok(text.lines().next().unwrap_or_default().to_owned())
}

/// Prompts for a password on the terminal, without echo. Without a terminal, the error suggests the option `flag`.
pub(crate) fn ask(prompt: &str, flag: &'static str) -> Result<String> {
    let terminal = Term::stderr();
    let typed = terminal.is_term().then(|| terminal.write_str(prompt).and_then(|()| terminal.read_secure_line()).ok());
    typed.flatten().ok_or(Error::NoTerminal(flag))
}

/// Asks twice for a new password.
pub(crate) fn ask_new(flag: &'static str) -> Result<String> {
    let password = ask("New password: ", flag)?;
    if ask("Again: ", flag)? == password { Ok(password) } else { Err(Error::Refused("the passwords differ")) }
}
