//! Lists the subcommands of `uringmq admin --help` in sections, which clap cannot do itself.
use clap::Command;

/// A section's title, and the functions that add its subcommands.
pub(crate) type Section<'a> = (&'a str, &'a [fn(Command) -> Command]);

const TEMPLATE: &str = "{about-with-newline}\n{usage-heading} {usage}\n\n{before-help}Common options:\n{options}";

pub(crate) fn in_sections(command: Command, sections: &[Section<'_>]) -> Command {
    let width = command.get_subcommands().map(|sub| sub.get_name().len()).max().unwrap_or(0);
    let section = |(title, families): &Section<'_>| {
        let members = families.iter().fold(Command::default(), |members, add| add(members));
        let row =
            |sub: &Command| format!("\n  {:width$}  {}", sub.get_name(), sub.get_about().cloned().unwrap_or_default());
        format!("{title}:{}", String::from_iter(members.get_subcommands().map(row)))
    };
    command.help_template(TEMPLATE).before_help(Vec::from_iter(sections.iter().map(section)).join("\n\n"))
}
