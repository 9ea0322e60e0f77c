//! The flags of a subcommand as rows of a table, and their values.
use super::CheckFile;
use crate::cluster::{Broker, Cluster, Outcome};
use crate::time;
use clap::{Arg, ArgAction, ArgMatches};
use std::ops::RangeInclusive;

/// For a flag without a short form.
pub(super) const LONG: char = ' ';
pub(super) const INT: RangeInclusive<i64> = 0..=i32::MAX as i64;

#[derive(Clone, Copy)]
enum Kind {
    Required,
    Optional,
    Repeated,
    Switch,
    /// The arguments that are no flags.
    Rest,
}

pub(super) struct Flag(Kind, char, &'static str, &'static str);

pub(super) const fn must(short: char, long: &'static str, help: &'static str) -> Flag {
    Flag(Kind::Required, short, long, help)
}

pub(super) const fn may(short: char, long: &'static str, help: &'static str) -> Flag {
    Flag(Kind::Optional, short, long, help)
}

pub(super) const fn many(short: char, long: &'static str, help: &'static str) -> Flag {
    Flag(Kind::Repeated, short, long, help)
}

pub(super) const fn switch(short: char, long: &'static str, help: &'static str) -> Flag {
    Flag(Kind::Switch, short, long, help)
}

pub(super) const fn rest(name: &'static str, help: &'static str) -> Flag {
    Flag(Kind::Rest, LONG, name, help)
}

pub(super) const TOPIC: Flag = must('t', "topic", "The topic");
pub(super) const BROKER: Flag = may('b', "brokerAddr", "One broker, as HOST:PORT");
pub(super) const CLUSTER: Flag = may('c', "clusterName", "The brokers of this cluster");
pub(super) const VIA: Flag = may('c', "cluster", "Only this cluster; for a light queue, its parent topic");
pub(super) const INTERVAL: Flag = may('i', "interval", "Repeat every so many seconds");

impl Flag {
    pub(super) fn to_arg(&self) -> Arg {
        let Flag(kind, short, long, help) = *self;
        let arg = Arg::new(long).help(help);
        let named = |arg: Arg| arg.long(long).short(Some(short).filter(|short| *short != LONG));
        match kind {
            Kind::Required => named(arg).required(true).allow_hyphen_values(true),
            Kind::Optional => named(arg).allow_hyphen_values(true),
            Kind::Repeated => named(arg).action(ArgAction::Append),
            Kind::Switch => named(arg).action(ArgAction::SetTrue),
            Kind::Rest => arg.action(ArgAction::Append),
        }
    }
}

/// Flags are named by their long forms.
pub(super) struct Given<'a> {
    pub matches: &'a ArgMatches,
    pub check_file: CheckFile,
}

impl Given<'_> {
    pub fn get(&self, flag: &str) -> Option<&str> {
        self.matches.get_one::<String>(flag).map(String::as_str)
    }

    /// Of a required flag.
    pub fn text(&self, flag: &str) -> &str {
        self.get(flag).expect("clap has checked it")
    }

    pub fn all(&self, flag: &str) -> Vec<&str> {
        self.matches.get_many::<String>(flag).into_iter().flatten().map(String::as_str).collect()
    }

    pub fn on(&self, switch: &str) -> bool {
        self.matches.get_flag(switch)
    }

    fn read<T>(&self, flag: &str, wanted: &str, read: impl Fn(&str) -> Option<T>) -> Outcome<Option<T>> {
        self.get(flag)
            .map(|text| read(text.trim()).ok_or_else(|| format!("--{flag} is '{text}'; expected {wanted}").into()))
            .transpose()
    }

    pub fn within(&self, flag: &str, range: RangeInclusive<i64>) -> Outcome<Option<i64>> {
        let wanted = format!("a number from {} to {}", range.start(), range.end());
        self.read(flag, &wanted, |text| text.parse().ok().filter(|number| range.contains(number)))
    }

    pub fn int(&self, flag: &str) -> Outcome<Option<i32>> {
        Ok(self.within(flag, INT)?.map(|number| number as i32))
    }

    pub fn truth(&self, flag: &str) -> Outcome<Option<bool>> {
        self.read(flag, "true or false", |text| text.to_ascii_lowercase().parse().ok())
    }

    pub fn time(&self, flag: &str) -> Outcome<Option<i64>> {
        self.read(flag, time::FORMS, time::parse)
    }

    /// The broker of `-b`, or those of the cluster of `-c`.
    pub fn targets(&self, cluster: &Cluster, with_slaves: bool) -> Outcome<Vec<Broker>> {
        match (self.get("brokerAddr"), self.get("clusterName")) {
            (Some(address), None) => Ok(vec![Broker { address: address.to_owned(), ..Broker::default() }]),
            (None, Some(name)) => members(cluster, name, with_slaves),
            _ => Err("give either -b HOST:PORT or -c CLUSTER".into()),
        }
    }
}

pub(super) fn members(cluster: &Cluster, name: &str, with_slaves: bool) -> Outcome<Vec<Broker>> {
    let mut brokers = cluster.brokers()?;
    brokers.retain(|broker| broker.cluster == name && (with_slaves || broker.id == 0));
    if brokers.is_empty() { Err(format!("cluster {name} has no master; see clusterList").into()) } else { Ok(brokers) }
}
