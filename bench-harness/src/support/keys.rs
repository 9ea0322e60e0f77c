//! Asks a binary which configuration keys and topic attributes its broker has.
use crate::support::error::BenchError;
use std::io::Write;
use std::path::Path;
use std::process::{Command, Output, Stdio};
use uringmq_proto::body::topic::DEDUP_WINDOW;

/// Runs `broker -p` on a configuration of `lines`.
fn print_config(bin: &Path, lines: &[String]) -> Result<Output, BenchError> {
    let run = || {
        let mut command = Command::new(bin);
        command.args(["broker", "-p"]).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        if !lines.is_empty() {
            command.args(["-c", "/dev/stdin"]);
        }
        let mut child = command.spawn()?;
        child.stdin.take().expect("piped").write_all(lines.join("\n").as_bytes())?;
        child.wait_with_output()
    };
    run().map_err(BenchError::io(format!("running {}", bin.display())))
}

pub(crate) fn has_key(bin: &Path, key: &str) -> Result<bool, BenchError> {
    let output = print_config(bin, &[])?;
    if !output.status.success() {
        let why = String::from_utf8_lossy(&output.stderr);
        return Err(BenchError::Process(format!("{} broker -p: {}", bin.display(), why.trim())));
    }
    Ok(String::from_utf8_lossy(&output.stdout).contains(&format!("{key}=")))
}

/// Whether the help of `updateTopic` names `dedup.window`.
pub(crate) fn has_dedup(bin: &Path) -> Result<bool, BenchError> {
    let help = bin.canonicalize().and_then(|bin| Command::new(bin).args(["admin", "updateTopic", "--help"]).output());
    let help = help.map_err(BenchError::io(format!("running {}", bin.display())))?;
    Ok(String::from_utf8_lossy(&help.stdout).contains(DEDUP_WINDOW))
}

/// Fails if a line of `--set` has an unknown key. A broker only warns of that, so a run would pass without the setting.
pub(crate) fn check_known(bin: &Path, lines: &[String]) -> Result<(), BenchError> {
    // One at a time, because a line that is invalid without the rig's own settings would hide the others.
    for line in lines {
        let warnings = print_config(bin, std::slice::from_ref(line))?.stderr;
        if let Some(warning) = String::from_utf8_lossy(&warnings).lines().find(|one| one.contains("not a known key")) {
            return Err(BenchError::Process(format!("--set: {warning}")));
        }
    }
    Ok(())
}
