//! The requests that the broker serves, according to its dispatch table.
use uringmq_broker::handlers::request::Home;
use uringmq_broker::server::requests::{ROWS, RULES};

/// A row of the table without its handler.
#[derive(Clone, Copy)]
pub(crate) struct Served {
    pub code: i32,
    pub name: &'static str,
    pub home: Home,
    pub fast: bool,
    pub needs: &'static str,
}

/// Collected at compile time, because code that reads the table would compile all its handlers once more.
pub(crate) const SERVED: [Served; ROWS.len()] = {
    let mut all = [served(0); ROWS.len()];
    let mut index = 1;
    while index < all.len() {
        all[index] = served(index);
        index += 1;
    }
    all
};

const fn served(index: usize) -> Served {
    let row = &ROWS[index];
    Served { code: row.code, name: row.name, home: row.home, fast: row.fast, needs: RULES[index].needs }
}

pub(crate) fn broker_codes() -> Vec<i32> {
    SERVED.iter().map(|row| row.code).collect()
}
