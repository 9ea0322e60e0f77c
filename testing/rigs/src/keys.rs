//! Asks a binary whether its broker knows the configuration keys of `--set`.
use std::io::Write;
use std::path::Path;
use std::process::{Command, Output, Stdio};
use uringmq_bench::support::error::BenchError;

/// Runs `broker -p` on a configuration of one line.
fn print_config(bin: &Path, line: &str) -> Result<Output, BenchError> {
    let run = || {
        let mut command = Command::new(bin);
        command.args(["broker", "-p", "-c", "/dev/stdin"]);
        let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn()?;
        child.stdin.take().expect("piped").write_all(line.as_bytes())?;
        child.wait_with_output()
    };
    run().map_err(BenchError::io(format!("running {}", bin.display())))
}

/// Fails if a line of `--set` has an unknown key. A broker only warns of that, so a run would pass without the setting.
pub(crate) fn check_known(bin: &Path, lines: &[String]) -> Result<(), BenchError> {
    // One at a time, because a line that is invalid without the rig's own settings would hide the others.
    for line in lines {
        let warnings = print_config(bin, line)?.stderr;
        if let Some(warning) = String::from_utf8_lossy(&warnings).lines().find(|one| one.contains("not a known key")) {
            return Err(BenchError::Process(format!("--set: {warning}")));
        }
    }
    Ok(())
}
