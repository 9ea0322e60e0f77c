//! Checks that the manual's table of request codes matches the dispatch table.
//! `UPDATE=1 cargo test --test integration request_table` regenerates it.
use crate::common::served::{SERVED, broker_codes};
use std::fmt::Write as _;
use uringmq_broker::handlers::request::Home;

const BEGIN: &str = "<!-- broker requests -->\n";

fn table() -> String {
    let mut text = String::from("| code | name | handled by | fast port | needs |\n| --- | --- | --- | --- | --- |\n");
    let mut rows = SERVED;
    rows.sort_by_key(|row| row.code);
    for row in rows {
        let home = match row.home {
            Home::Local => "the connection's shard",
            Home::Control => "control",
            Home::Owner => "the queue's owner",
        };
        let fast = if row.fast { "yes" } else { "no" };
        writeln!(text, "| {} | {} | {home} | {fast} | {} |", row.code, row.name, row.needs)
            .expect("a string takes all");
    }
    text
}

#[test]
fn manual_lists_what_is_served() {
    uringmq_kit::generated::check_part("docs/reference/compatibility.md", BEGIN, &table());
}

#[test]
fn no_code_is_listed_twice() {
    let mut codes = broker_codes();
    codes.sort_unstable();
    codes.dedup();
    assert_eq!(codes.len(), SERVED.len());
}
