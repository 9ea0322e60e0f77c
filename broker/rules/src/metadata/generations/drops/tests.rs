use super::super::Generation;
use super::*;
use crate::testing;
use uringmq_proto::record::{self, Found};

/// The topic `T` has dropped what is below the log offset 1000: five messages of queue 0, and seven of queue 2.
fn table() -> Generations {
    let mut table = Generations::default();
    table.raise_floors(&"T".into(), 1000, &[(2, 7), (0, 5)]);
    table.take_changed();
    table
}

fn row(table: &Generations) -> (u64, Vec<(u32, u64)>) {
    (table.dropped_before("T"), table.floors("T").collect())
}

/// Calls `check` with a record of queue 0. `properties` has the form `a=b,c=d`.
fn with_record<T>(topic: &str, (offset, phy): (u64, u64), properties: &str, check: impl Fn(&Record<'_>) -> T) -> T {
    let mut bytes = testing::record(topic, &properties.replace('=', "\u{1}").replace(',', "\u{2}"));
    record::patch(&mut bytes, offset, phy, 0);
    let Ok(Found::Record(record)) = record::parse(&bytes, false) else { panic!("just encoded") };
    check(&record)
}

#[test]
fn floors_only_rise() {
    let mut table = table();
    table.raise_floors(&"T".into(), 900, &[(0, 4)]);
    assert!(table.take_changed().is_empty());
    table.raise_floors(&"T".into(), 2000, &[(1, 3), (2, 9)]);
    assert_eq!(row(&table), (2000, vec![(0, 5), (1, 3), (2, 9)]));
    assert_eq!([(0, 4), (0, 5), (3, 0)].map(|(queue, at)| table.is_dropped("T", queue, at)), [true, false, false]);
}

#[test]
fn a_record_is_dropped_with_the_message_that_it_retries() {
    const WAITS: &str = names::SCHEDULE_TOPIC;
    for (case, topic, place, properties, is_dropped) in [
        ("the last that goes", "T", (4, 999), "", true),
        ("the first that stays", "T", (5, 1000), "", false),
        ("restored to a later log offset", "T", (4, 5000), "", true),
        ("another topic", "U", (0, 10), "", false),
        ("a later retry", "%RETRY%g", (0, 5000), "__RETRY_OF=999 T", true),
        ("a retry of what stays", "%RETRY%g_T", (0, 5000), "__RETRY_OF=1000 T", false),
        ("a retry of another topic", "%RETRY%g", (0, 20), "__RETRY_OF=10 U,RETRY_TOPIC=T", false),
        ("an early retry without a stamp", "%RETRY%g", (0, 999), "RETRY_TOPIC=T", true),
        ("a late retry without a stamp", "%RETRY%g", (0, 1000), "RETRY_TOPIC=T", false),
        ("a POP retry without a stamp", "%RETRY%g_T", (0, 999), "ORIGIN_GROUP=g", true),
        ("a waiting retry", WAITS, (0, 5000), "REAL_TOPIC=%RETRY%g,__RETRY_OF=999 T", true),
        ("a delayed message", WAITS, (0, 10), "REAL_TOPIC=T", false),
        ("a dead letter", "%DLQ%g", (0, 20), "RETRY_TOPIC=T", false),
    ] {
        assert_eq!(with_record(topic, place, properties, |record| table().has_dropped(record)), is_dropped, "{case}");
    }
}

#[test]
fn every_retry_names_the_first_message() {
    for (topic, properties, stamp) in [
        ("T", "", "70 T"),
        ("%RETRY%g", "__RETRY_OF=10 T", "10 T"),
        ("%RETRY%g", "RETRY_TOPIC=T", "70 T"),
        ("%DLQ%g", "RETRY_TOPIC=T", "70 %DLQ%g"),
    ] {
        assert_eq!(with_record(topic, (0, 70), properties, retry_stamp), stamp, "{topic} {properties}");
    }
}

#[test]
fn a_lost_tail_lowers_the_cut_and_the_floors_beyond_their_queues() {
    let mut table = table();
    table.lower_floors(&"T".into(), 1000, &[]);
    assert!(table.take_changed().is_empty());
    table.lower_floors(&"T".into(), 600, &[(2, 3)]);
    assert_eq!(row(&table), (600, vec![(0, 5), (2, 3)]));
    table.lower_floors(&"T".into(), 0, &[(0, 0), (2, 0)]);
    table.take_changed();
    assert!(!table.has_drops());
}

#[test]
fn a_deletion_ends_the_floors_but_not_those_of_a_successor() {
    for (deleted_at, has_drops) in [(1000, false), (999, true)] {
        let mut table = table();
        table.end_topic("T".into(), Generation { phy: deleted_at, ms: 1 });
        assert_eq!(table.has_drops(), has_drops, "{deleted_at}");
    }
}

#[test]
fn patches_and_files_carry_floors_and_their_removal() {
    let mut slave = Generations::default();
    let mut master = Generations::default();
    let edits: [fn(&mut Generations); 2] =
        [|table| table.raise_floors(&"T".into(), 1000, &[(0, 5)]), |table| table.clear_floors("T")];
    for (edit, want) in edits.into_iter().zip([(1000, vec![(0, 5)]), (0, Vec::new())]) {
        edit(&mut master);
        let names = master.take_changed();
        let text = serde_json::to_string(&master.patch_from(&slave, &names)).unwrap();
        slave.merge(&serde_json::from_str(&text).unwrap());
        slave.take_changed();
        assert_eq!((row(&slave), slave.has_drops()), (want, master.has_drops()));
    }
    let text = serde_json::to_string(&table()).unwrap();
    assert!(text.contains(r#""drops":{"T":{"cut":1000,"floors":[[0,5],[2,7]]}}"#), "{text}");
}
