//! Completes the names of topics, groups and configuration keys in a shell, by asking the cluster.
//!
//! The shell runs this program with the words of its line after `--`. Their `-n`, `--profile` and credentials select
//! the cluster. Any failure yields no names, because an error or a prompt would garble the line.
use crate::cluster_options::{ClusterOptions, Server};
use crate::error::Result;
use crate::topics;
use clap::{Arg, Args, Command, FromArgMatches, ValueHint};
use clap_complete::{ArgValueCandidates, CompletionCandidate};
use std::collections::BTreeSet;
use std::time::Duration;
use uringmq_admin::cluster::Cluster;
use uringmq_monitor::report::Scope;
use uringmq_proto::body::group::SubscriptionGroupWrapper;
use uringmq_proto::codes::{request, response};
use uringmq_proto::names;

const TIMEOUT: Duration = Duration::from_secs(2);

type Names = fn(&Cluster) -> Result<BTreeSet<String>>;

/// Adds a completer to each flag of `command` and of its subcommands that takes a file, or a name in the cluster.
pub fn with_completers(command: Command) -> Command {
    let name = command.get_name().to_owned();
    command.mut_args(|arg| with_completer(&name, arg)).mut_subcommands(with_completers)
}

fn with_completer(subcommand: &str, arg: Arg) -> Arg {
    let names: Names = match (subcommand, arg.get_long().unwrap_or_default()) {
        (_, "topic" | "topicName") => topics::own,
        (_, "group" | "groupName" | "consumerGroup") => groups,
        (_, "brokerName") => |cluster| Ok(cluster.brokers()?.into_iter().map(|broker| broker.name).collect()),
        ("updateBrokerConfig", "key") => broker_keys,
        ("updateNamesrvConfig", "key") => name_server_keys,
        _ if takes_file(&arg) => return arg.value_hint(ValueHint::AnyPath),
        _ => return arg,
    };
    arg.add(ArgValueCandidates::new(move || candidates(names)))
}

/// clap knows that by itself only of a flag whose type is a path.
fn takes_file(arg: &Arg) -> bool {
    let is_shown_as_file = arg.get_value_names().unwrap_or_default().iter().any(|name| name == "FILE");
    is_shown_as_file || arg.get_long().is_some_and(|long| long.to_ascii_lowercase().ends_with("file"))
}

fn candidates(names: Names) -> Vec<CompletionCandidate> {
    let words = std::env::args_os().map(|word| word.to_string_lossy().into_owned()).skip_while(|word| word != "--");
    let found = client(words).and_then(|cluster| names(&cluster).ok()).unwrap_or_default();
    // bash inserts a name without quotes, so it must have no character that the shell would act on.
    let is_plain = |name: &String| name.chars().all(|c| c.is_ascii_alphanumeric() || "%_-.".contains(c));
    found.into_iter().filter(is_plain).map(CompletionCandidate::new).collect()
}

fn client(words: impl Iterator<Item = String>) -> Option<Cluster> {
    let connection = options_among(words)?.completed(Server::NotNamed).ok()?;
    if connection.asks_for_password() {
        return None;
    }
    let cluster = connection.client(None).ok()?;
    cluster.timeout.set(TIMEOUT);
    Some(cluster)
}

/// Parses only the options that select the cluster, because the rest of the line is unfinished.
fn options_among(words: impl Iterator<Item = String>) -> Option<ClusterOptions> {
    let mut command = ClusterOptions::augment_args(Command::new("admin")).no_binary_name(true);
    command.build();
    let mut words = as_typed(words).into_iter();
    let mut chosen = Vec::new();
    while let Some(word) = words.next() {
        let (flag, has_value) = word.split_once('=').map_or((&*word, false), |(flag, _)| (flag, true));
        let is_named = |arg: &&Arg| {
            let long = arg.get_long().map(|long| format!("--{long}"));
            let short = arg.get_short().map(|short| format!("-{short}"));
            [long, short].into_iter().flatten().any(|name| name == flag)
        };
        let Some(arg) = command.get_arguments().find(is_named) else { continue };
        let needs_value = arg.get_action().takes_values() && !has_value;
        chosen.push(word);
        if needs_value {
            chosen.extend(words.next());
        }
    }
    ClusterOptions::from_arg_matches(&command.try_get_matches_from(chosen).ok()?).ok()
}

/// bash passes `host:1` and `--flag=value` as three words each, and leaves quotes in place.
fn as_typed(words: impl Iterator<Item = String>) -> Vec<String> {
    let mut joined: Vec<String> = Vec::new();
    let mut follows_separator = false;
    for word in words {
        let is_separator = matches!(&*word, ":" | "=");
        let word = word.trim_matches(['\'', '"']);
        match joined.last_mut() {
            Some(last) if is_separator || follows_separator => last.push_str(word),
            _ => joined.push(word.to_owned()),
        }
        follows_separator = is_separator;
    }
    joined
}

fn groups(cluster: &Cluster) -> Result<BTreeSet<String>> {
    let mut all = BTreeSet::new();
    for leader in cluster.leaders()? {
        match cluster.get::<SubscriptionGroupWrapper>(&leader.address, request::GET_ALL_SUBSCRIPTIONGROUP_CONFIG, &[]) {
            // A report has the groups that this user has rights on.
            Err(failure) if failure.code == Some(response::NO_PERMISSION) => {
                let reports = cluster.reports(&Scope::All)?;
                all.extend(reports.iter().flat_map(|report| &report.groups).map(|group| group.name.to_string()));
                break;
            }
            table => all.extend(table?.subscription_group_table.into_keys()),
        }
    }
    all.retain(|group| !names::is_system_group(group));
    Ok(all)
}

fn broker_keys(cluster: &Cluster) -> Result<BTreeSet<String>> {
    let Some(broker) = cluster.leaders()?.into_iter().next() else { return Ok(BTreeSet::new()) };
    Ok(cluster.broker_config(&broker.address)?.into_keys().collect())
}

fn name_server_keys(cluster: &Cluster) -> Result<BTreeSet<String>> {
    let config_of = |address: &String| cluster.server_config(address, request::GET_NAMESRV_CONFIG, &[]).ok();
    Ok(cluster.namesrv.iter().find_map(config_of).unwrap_or_default().into_keys().collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_name_server_is_found_however_the_shell_has_split_the_line() {
        for line in ["-n a:1 -t", "--tls -n a : 1 --json", "-t  --namesrvAddr = a : 1", "--namesrvAddr=a:1", "-n 'a:1'"]
        {
            let options = options_among(line.split(' ').map(str::to_owned)).expect(line);
            assert_eq!(options.connection.namesrv_addr.as_deref(), Some("a:1"), "{line}");
        }
    }
}
