use super::*;

fn values(pairs: &[(&str, &str)]) -> Values {
    pairs.iter().map(|&(key, value)| (key.to_owned(), value.to_owned())).collect()
}

/// A setting in hours, and the hour at which the master looks at it.
type Look = (u32, i64);

#[test]
fn a_higher_grace_period_applies_at_once_and_a_lower_one_after_the_former() {
    let cases: [(&str, &[Look], u32); 9] = [
        ("unchanged", &[(24, 100)], 24),
        ("raised", &[(48, 100)], 48),
        ("just lowered", &[(1, 100)], 24),
        ("an hour too early", &[(1, 100), (1, 123)], 24),
        ("after the former period", &[(1, 100), (1, 124)], 1),
        ("put back, and lowered anew", &[(1, 100), (24, 110), (1, 120), (1, 143)], 24),
        ("lowered further, which waits anew", &[(12, 100), (1, 110), (1, 133)], 24),
        ("partly put back, which does not", &[(1, 100), (12, 110), (12, 124)], 12),
        ("in a new tier, whose time begins at 0", &[(1, 100), (1, 0), (1, 24)], 1),
    ];
    for (case, looks, hours) in cases {
        let mut grace = TierGrace { hours: 24, lowered: None };
        for &(setting, hour) in looks {
            grace = grace.follow(setting, hour * HOUR_MS);
        }
        assert_eq!(grace.hours, hours, "{case}");
    }
}

#[test]
fn a_group_starts_with_its_first_masters_values() {
    let mut table = Table::default();
    table.complete(&values(&[("old", "1")]), "first");
    table.complete(&values(&[("old", "2"), ("new", "3")]), "second");
    for (key, value, source) in
        [("old", "1", "the configuration of first"), ("new", "3", "the configuration of second")]
    {
        assert_eq!(table.rows[key].value, value);
        assert_eq!(table.rows[key].source.to_string(), source);
    }
}

#[test]
fn only_other_delays_move_the_offset_since_which_they_hold() {
    let mut table = Table::default();
    for (delay_ms, log_end, since, version) in [(1, 100, 100, 1), (1, 200, 100, 1), (2, 300, 300, 2), (1, 400, 400, 3)]
    {
        table.run_with_delays(&[delay_ms], log_end);
        assert_eq!(table.delays_since, Some((vec![delay_ms], since)));
        assert_eq!(table.version, version);
    }
}

#[test]
fn a_polled_master_cannot_lower_the_groups_decision_or_the_slaves_file() {
    const KEY: &str = "fileReservedTime";
    for (decided, in_file, polled, result) in [
        (None, None, "1", "1"),
        (None, Some("72"), "1", "72"),
        (None, Some("72"), "168", "168"),
        (Some("72"), None, "1", "72"),
        (Some("72"), None, "168", "168"),
    ] {
        let mut table = Table::default();
        table.run_with_delays(&[1000], 0);
        if let Some(value) = decided {
            table.set(KEY, value, Source::Request, true);
        }
        let floor = values(in_file.map(|value| (KEY, value)).as_slice());
        table.follow_polled(&crate::config::GROUP_KEYS, &values(&[(KEY, polled)]), "apache", &floor);
        assert_eq!(table.rows[KEY].value, result, "{decided:?}, {in_file:?}, {polled}");
        assert_eq!(table.delays_since, None, "that master's delays are unknown");
    }
}
