//! Purges and retention settings that concern both groups.
use super::TwoGroups;
use crate::limits::topics::{by_key, put};
use uringmq_kit::wait_for;

#[test]
fn a_purge_reaches_every_group_of_its_topic() {
    let mut groups = TwoGroups::start("groups-purge", "");
    for (client, count) in [(&mut groups.old, 1), (&mut groups.new, 2)] {
        client.create_topic("T", 1);
        (0..count).for_each(|_| drop(put(client, "T", 0, "dropped")));
    }
    let counts = |flag: &str| {
        let rows = groups.admin.ok(&format!("purgeTopic -t T {flag}"));
        Vec::from_iter(rows.as_array().unwrap().iter().map(|row| format!("{} {}", row["broker"], row["messages"])))
    };
    let both = [r#""new" 2"#, r#""old" 1"#];
    wait_for("the routes of both groups", || {
        groups.admin.run("purgeTopic -t T --dry-run").said().contains("messages: 3")
    });
    assert_eq!([counts("--dry-run"), counts("--yes")], [both; 2]);
    for client in [&mut groups.old, &mut groups.new] {
        put(client, "T", 0, "later");
        assert_eq!(by_key(client, "T"), ["later"]);
    }
}

#[test]
fn doctor_names_a_group_that_deletes_its_backlogs_while_another_keeps_them() {
    let groups = TwoGroups::start("groups-retention", "");
    groups.on_old("updateBrokerConfig -k fileReservedTime -v 72");
    groups.admin.await_check("warn", "old: differs from new: setting fileReservedTime has value 72 instead of auto");
}
