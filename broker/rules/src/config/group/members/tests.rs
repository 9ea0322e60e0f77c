use super::*;
use crate::config::GROUP_KEYS;

const ADDRESSES: [&str; 3] = ["master", "first", "second"];

#[derive(Clone, Copy, Debug, PartialEq)]
enum Master {
    Appointed,
    Elected,
}

/// Starts three members with `before`, and restarts each with its value in `files`. Returns the group's value, and the
/// descriptions of the edits that wait.
fn restart(master: Master, key: &str, before: &str, files: [&str; 3]) -> (String, Vec<String>) {
    let values = |value: &str| Values::from([(key.to_owned(), value.to_owned())]);
    let mut table = Table::default();
    table.complete(&values(before), ADDRESSES[0]);
    let members = [0, 1, 2].map(|index| {
        let mut own = Own::default();
        own.start_with(values(before), &table);
        own.start_with(values(files[index]), &table);
        own.as_member(ADDRESSES[index].to_owned(), (master == Master::Elected).then_some(index as i64))
    });
    let waiting = settle(&mut table, &GROUP_KEYS, &members[0], &members[1..]);
    (table.rows[key].value.clone(), waiting)
}

#[test]
fn an_edit_counts_with_one_member_or_with_all() {
    use Master::{Appointed, Elected};
    for (master, key, before, files, after) in [
        (Elected, "fileReservedTime", "72", ["72", "72", "168"], "168"),
        (Elected, "fileReservedTime", "72", ["1", "1", "72"], "72"),
        (Elected, "fileReservedTime", "72", ["1", "1", "2"], "72"),
        (Elected, "fileReservedTime", "72", ["1", "1", "1"], "1"),
        (Appointed, "fileReservedTime", "72", ["1", "72", "72"], "72"),
        (Elected, "commitLogBytesMax", "9", ["9", "0", "9"], "0"),
        (Elected, "commitLogBytesMax", "0", ["9", "9", "0"], "0"),
        (Elected, "cleanFileForciblyEnable", "true", ["true", "false", "true"], "false"),
        (Elected, "allAckInSyncStateSet", "true", ["false", "false", "true"], "true"),
        (Elected, "inSyncReplicas", "2", ["3", "3", "2"], "2"),
        (Elected, "inSyncReplicas", "2", ["3", "3", "3"], "3"),
        (Appointed, "inSyncReplicas", "2", ["3", "2", "2"], "3"),
        (Appointed, "inSyncReplicas", "2", ["2", "3", "3"], "2"),
        (Appointed, "minInSyncReplicas", "2", ["1", "2", "2"], "2"),
        (Appointed, "messageDelayLevel", "1s", ["2s", "2s", "1s"], "1s"),
        (Appointed, "messageDelayLevel", "1s", ["2s", "2s", "2s"], "2s"),
    ] {
        let (value, waiting) = restart(master, key, before, files);
        assert_eq!(value, after, "{master:?}: {key} from {before} to {files:?}");
        assert_eq!(waiting.is_empty(), after != before, "{waiting:?}");
    }
}

#[test]
fn an_edit_that_waits_names_the_members_that_lack_it() {
    let (_, waiting) = restart(Master::Elected, "fileReservedTime", "72", ["72", "1", "72"]);
    assert_eq!(waiting, ["fileReservedTime=1 at first waits for the same edit at master, second, so it is still 72"]);
}

#[test]
fn a_member_is_known_by_its_address_or_by_its_id() {
    let member = |address: &str, id| Member { address: address.to_owned(), id, ..Member::default() };
    for (heard, after) in [
        (member("b", None), vec![member("b", None), member("d", None)]),
        (member("e", Some(1)), vec![member("d", None), member("e", Some(1))]),
        (member("c", None), vec![member("b", Some(1)), member("c", None), member("d", None)]),
        (member("d", Some(1)), vec![member("d", Some(1))]),
    ] {
        let mut members = vec![member("b", Some(1)), member("d", None)];
        record(&mut members, heard);
        assert_eq!(members, after);
    }
}
