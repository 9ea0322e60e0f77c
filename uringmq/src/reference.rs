//! Shell completions and manual pages, generated from the command line's definition.
use crate::cli::Cli;
use clap::CommandFactory;
use clap_complete::env::Shells;
use clap_complete::{CompleteEnv, Shell};
use std::io::{self, ErrorKind, Write};
use std::path::Path;

/// The environment variable by which the script names its shell.
const COMPLETE: &str = "URINGMQ_COMPLETE";
/// zsh loads an installed script at the first Tab, which must then complete too.
const ZSH_FIRST_CALL: &str = "if [[ $funcstack[1] == _uringmq ]]; then $_comps[uringmq] \"$@\"; fi\n";

fn status(outcome: io::Result<()>) -> i32 {
    outcome.err().filter(|error| error.kind() != ErrorKind::BrokenPipe).map_or(0, |error| {
        eprintln!("uringmq: cannot write: {error}");
        1
    })
}

/// If a shell has called this program to complete a word, prints the candidates and exits.
pub(crate) fn complete_if_asked() {
    let command = || Cli::command().mut_subcommand("admin", uringmq_cli::with_completers);
    CompleteEnv::with_factory(command).var(COMPLETE).complete();
}

/// Prints a script that calls this program for each completion.
pub(crate) fn completions(shell: Shell) -> i32 {
    let shells = Shells::builtins();
    let completer = shells.completer(&shell.to_string()).expect("clap completes in each of its shells");
    let mut script = Vec::new();
    let written = completer.write_registration(COMPLETE, "uringmq", "uringmq", "uringmq", &mut script);
    if shell == Shell::Zsh {
        script.extend(ZSH_FIRST_CALL.as_bytes());
    }
    status(written.and_then(|()| io::stdout().write_all(&script)))
}

pub(crate) fn man(dir: Option<&Path>) -> i32 {
    status(match dir {
        Some(dir) => std::fs::create_dir_all(dir).and_then(|()| clap_mangen::generate_to(Cli::command(), dir)),
        None => clap_mangen::Man::new(Cli::command()).render(&mut io::stdout()),
    })
}
