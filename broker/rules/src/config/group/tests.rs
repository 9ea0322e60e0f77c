use super::members::{Member, Own, settle};
use super::table::{Keys, Source, Table, Values};
use uringmq_config::settings::key::Keeps;

fn values(value: &str) -> Values {
    [("key".to_owned(), value.to_owned())].into()
}

struct Three {
    keys: Keys,
    table: Table,
    members: [Own; 3],
}

impl Three {
    fn new(keeps: Keeps, value: &str) -> Self {
        let mut group = Three { keys: [("key", keeps)].into(), table: Table::default(), members: Default::default() };
        group.members.iter_mut().for_each(|own| own.start_with(values(value), &group.table));
        group.table.complete(&values(value), "0");
        group
    }

    /// Restarts a member with `value` in its file, and returns the group's value.
    fn restart(&mut self, index: usize, value: &str) -> String {
        self.members[index].start_with(values(value), &self.table);
        let all =
            Vec::from_iter(self.members.iter().zip(0i64..).map(|(own, id)| own.as_member(id.to_string(), Some(id))));
        settle(&mut self.table, &self.keys, &all[0], &all[1..]);
        self.table.rows["key"].value.clone()
    }

    fn request(&mut self, value: &str) {
        self.members[0].request("key", value, &self.table);
        self.table.set("key", value, Source::Request, true);
    }
}

#[test]
fn only_an_edit_that_keeps_more_counts_at_once() {
    for (keeps, before, after, is_immediate) in [
        (Keeps::Larger, "72", "168", true),
        (Keeps::Larger, "72", "9", false),
        (Keeps::Hours, "72", "auto", true),
        (Keeps::Hours, "73", "auto", false),
        (Keeps::Hours, "auto", "9000", false),
        (Keeps::Off, "true", "auto", true),
        (Keeps::Off, "auto", "false", true),
        (Keeps::Off, "auto", "true", false),
        (Keeps::Cap, "100", "0", true),
        (Keeps::Cap, "0", "100", false),
        (Keeps::On, "false", "true", true),
        (Keeps::Off, "false", "true", false),
        (Keeps::Quorum, "2", "9", false),
        (Keeps::Unordered, "1s", "1h", false),
    ] {
        let mut group = Three::new(keeps, before);
        let early = if is_immediate { after } else { before };
        assert_eq!([0, 1, 2].map(|index| group.restart(index, after)), [early, early, after], "{keeps:?}");
    }
}

#[test]
fn a_reverted_typo_and_stale_files_do_not_undo_a_request() {
    let mut group = Three::new(Keeps::Larger, "72");
    group.request("168");
    assert_eq!(["168", "72", "1", "72"].map(|value| group.restart(0, value)), ["168"; 4]);
    assert_eq!(["720", "72"].map(|value| group.restart(1, value)), ["720"; 2]);
}

#[test]
fn a_request_cancels_the_edits_that_wait() {
    let mut group = Three::new(Keeps::Larger, "72");
    group.restart(1, "48");
    group.request("24");
    assert_eq!(group.restart(1, "48"), "24");
}

#[test]
fn a_member_that_has_never_responded_holds_an_edit_back() {
    let Three { keys, mut table, members: [mut own, ..] } = Three::new(Keeps::Larger, "72");
    own.start_with(values("1"), &table);
    let silent = Member { address: "b".into(), ..Member::default() };
    let waiting = settle(&mut table, &keys, &own.as_member("a".into(), None), &[silent]);
    assert_eq!(waiting, ["key=1 at a waits for the same edit at b, so it is still 72"]);
}

#[test]
fn a_polled_master_lowers_only_values_that_were_polled() {
    let Three { keys, table: decided, .. } = Three::new(Keeps::Larger, "72");
    for (mut table, floor, wanted) in [
        (decided, Values::new(), "72"),
        (Table::default(), values("48"), "48"),
        (Table::default(), Values::new(), "24"),
    ] {
        table.follow_polled(&keys, &values("60"), "m", &floor);
        table.follow_polled(&keys, &values("24"), "m", &floor);
        assert_eq!(table.rows["key"].value, wanted);
    }
}
