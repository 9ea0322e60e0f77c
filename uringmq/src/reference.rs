//! Shell completions and manual pages, generated from the command line's definition.
use crate::cli::Cli;
use clap::CommandFactory;
use std::io::{self, ErrorKind, Write};
use std::path::Path;

fn status(outcome: io::Result<()>) -> i32 {
    outcome.err().filter(|error| error.kind() != ErrorKind::BrokenPipe).map_or(0, |error| {
        eprintln!("uringmq: cannot write: {error}");
        1
    })
}

pub(crate) fn completions(shell: clap_complete::Shell) -> i32 {
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut Cli::command(), "uringmq", &mut script);
    status(io::stdout().write_all(&script))
}

pub(crate) fn man(dir: Option<&Path>) -> i32 {
    status(match dir {
        Some(dir) => std::fs::create_dir_all(dir).and_then(|()| clap_mangen::generate_to(Cli::command(), dir)),
        None => clap_mangen::Man::new(Cli::command()).render(&mut io::stdout()),
    })
}
