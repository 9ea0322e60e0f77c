//! The verdicts, the differences and the page, on invented results.
use crate::floor::Floor;
use crate::page::page;
use crate::result::*;
use crate::stages::{Split, split};
use crate::text::{parse, text_of, verdicts};
use crate::view::View;

/// A side whose sends take `write_ms` in the stage write, and `outside_ms` outside the broker.
fn side(name: &str, write_ms: f64, outside_ms: f64) -> Side {
    let mut load = LoadResult { waits_for: DiskWait::Write, ..LoadResult::open(10_000.0) };
    for scatter in [0.97, 1.0, 1.04] {
        let p50_ms = (write_ms + outside_ms) * scatter;
        load.record(P50, "ms", Some(Better::Lower), p50_ms);
        load.record(P99, "ms", Some(Better::Lower), 5.0 * scatter.powi(9));
        load.curves.push(vec![(50.0, p50_ms), (99.0, 5.0)]);
        let stage = |key: &str, ms: f64| StageTime { key: key.to_owned(), count: 1, p50_ms: ms, p99_ms: 2.0 * ms };
        load.record_stages(&[stage("3-wait", 0.02), stage("4-write", write_ms), stage("8-dispatch", outside_ms)]);
    }
    let server =
        ServerFacts { build: "UringMQ 1".to_owned(), settings: [("shards".to_owned(), "1".to_owned())].into() };
    Side { name: name.to_owned(), server, is_yardstick: false, loads: vec![load] }
}

fn run(sides: Vec<Side>) -> Run {
    Run {
        format: FORMAT,
        host: vec![Fact::new("kernel", "6.1")],
        floor: Some(Floor::example()),
        sides,
        ..Run::default()
    }
}

#[test]
fn equal_sides_are_no_different_and_the_verdict_says_what_could_hide() {
    let text = verdicts(&run(vec![side("a", 0.1, 0.1), side("b", 0.1, 0.1)]));
    assert!(text.starts_with("“b” against “a”: no difference exceeds the noise.\n"), "{text}");
    assert!(text.contains("10,000 msg/s: p99 could differ by a factor of 3."), "{text}");
}

#[test]
fn a_side_that_scatters_or_fails_is_not_called_equal() {
    let mut other = side("b", 0.1, 0.1);
    other.loads[0].figures.iter_mut().for_each(|figure| figure.rounds[0] *= 1000.0);
    assert!(verdicts(&run(vec![side("a", 0.1, 0.1), other.clone()])).contains("scatter too much for a verdict"));
    other.loads = vec![LoadResult { failed: 9, ..LoadResult::open(10_000.0) }];
    assert!(verdicts(&run(vec![side("a", 0.1, 0.1), other])).contains("all sends of one failed"));
}

#[test]
fn a_delay_is_put_in_its_stage() {
    let wanted = "“b” against “a”: these differences exceed the noise, and no others do.\n  \
                  - 10,000 msg/s: p50 is worse, 1.20 ms against 0.200 ms. It comes from the stage write (+1.00 ms).";
    assert_eq!(verdicts(&run(vec![side("a", 0.1, 0.1), side("b", 1.1, 0.1)])), wanted);
    let text = verdicts(&run(vec![side("a", 1.1, 0.1), side("b", 0.1, 0.1)]));
    assert!(text.contains("p50 is better") && text.contains("write (-1.00 ms)"), "{text}");
}

#[test]
fn a_delay_is_not_put_in_a_stage_that_a_send_does_not_wait_for() {
    let text = verdicts(&run(vec![side("a", 0.1, 0.1), side("b", 0.1, 1.1)]));
    assert!(text.contains("p50 is worse") && text.contains("No stage of the broker explains it"), "{text}");
}

#[test]
fn one_round_and_refusals_are_never_called_fine() {
    let mut once = side("b", 0.1, 0.1);
    once.loads[0].figures.iter_mut().for_each(|figure| figure.rounds.truncate(1));
    once.loads[0].failed = 1200;
    let text = verdicts(&run(vec![side("a", 0.1, 0.1), once]));
    assert!(text.contains("the noise is unknown") && text.contains("“b”, 10,000 msg/s: 1,200"), "{text}");
}

#[test]
fn two_runs_are_compared_side_by_side_with_what_differed() {
    let before = run(vec![side("a", 0.1, 0.1), side("b", 0.1, 0.1), side("old", 0.1, 0.1)]);
    let mut after = run(vec![side("b", 1.1, 0.1), side("a", 0.1, 0.1)]);
    after.host[0].value = "6.12".to_owned();
    after.floor.as_mut().unwrap().sync.percentiles_ms[0].1 = 2.0;
    for side in &mut after.sides {
        side.server =
            ServerFacts { build: "UringMQ 2".to_owned(), settings: [("shards".to_owned(), "2".to_owned())].into() };
    }
    let text = text_of(&View::before_and_after(&before, &after));
    for wanted in [
        "“after: a” against “before: a”: no difference",
        "“after: b” against “before: b”: these differences",
        "only one run has them:\n  - before: old\n",
        "runs:\n  - Host: kernel: 6.1 -> 6.12\n  - Floor: sync, p50: 0.500 ms -> 2.00 ms\n  - Server: build: UringMQ 1 -> UringMQ 2\n",
    ] {
        assert!(text.contains(wanted), "{wanted}\n{text}");
    }
    assert!(text.ends_with("UringMQ 2\n  - Setting: shards: 1 -> 2"), "{text}");
    assert!(text_of(&View::before_and_after(&before, &before)).ends_with("methods were the same."));
}

#[test]
fn a_page_shows_the_floor_and_carries_its_result_as_text() {
    let mut hostile = run(vec![side("</script><b id=x>", 0.125, 0.125), side("b", 0.125, 0.125)]);
    hostile.sides.iter_mut().for_each(|side| side.loads[0].figures.truncate(1));
    let html = page(&View::of(&hostile));
    assert!(!html.contains("<b id=x>") && html.contains("<small>floor 0.100</small>"), "{html}");
    assert_eq!(verdicts(&parse(&html).unwrap()), verdicts(&hostile));
}

#[test]
fn every_text_of_a_result_is_escaped() {
    let text = || "<b id=x>&".to_owned();
    let mut hostile = run(vec![side(&text(), 0.1, 0.1)]);
    hostile.title = text();
    hostile.started = text();
    hostile.command = text();
    hostile.host = vec![Fact { name: text(), value: text(), cost: Some((text(), text())) }];
    hostile.sides[0].server = ServerFacts { build: text(), settings: [("shards".to_owned(), text())].into() };
    let plain = run(vec![side(&text(), 0.1, 0.1)]);
    for view in [View::of(&hostile), View::before_and_after(&plain, &hostile)] {
        let html = page(&view);
        assert!(!html.contains("<b id=x>") && html.contains("<code>shards=&lt;b id=x&gt;&amp;</code>"), "{html}");
    }
}

#[test]
fn a_result_without_values_still_makes_a_page() {
    let mut empty = side("a", 0.0, 0.0);
    empty.loads[0].figures[1].rounds.clear();
    for sides in [vec![], vec![Side::default()], vec![empty.clone(), empty]] {
        let html = page(&View::of(&run(sides)));
        assert!(html.contains("<h2>Method</h2>") && !html.contains("NaN"), "{html}");
    }
}

#[test]
fn other_files_and_later_formats_are_refused() {
    assert!(parse("{\"conf\":\"shards=1\"}").unwrap_err().contains("--save"));
    assert!(parse("<html>").unwrap_err().contains("holds no result"));
    assert!(parse("{\"format\":2}").unwrap_err().contains("its format is 2"));
}

#[test]
fn the_time_outside_the_broker_is_the_latency_less_the_stages_that_delay_it() {
    let mut slow = side("a", 0.48, 8.0);
    let to_response = split(&slow.loads[0], P50).unwrap();
    assert_eq!(to_response, Split { stages_ms: 0.5, outside_ms: 7.98 });
    assert!(page(&View::of(&run(vec![slow.clone()]))).contains("outside the broker</span><b>7,980</b>"));

    let load = &mut slow.loads[0];
    load.ends_at_receipt = true;
    assert_eq!(split(load, P50), Some(Split { stages_ms: 8.5, outside_ms: 0.0 }));
    load.stages.clear();
    assert_eq!(split(load, P50), None, "a broker that reports no stages");
}
