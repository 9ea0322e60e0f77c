//! Reports that a test cannot run here. Rust's test harness counts a test that returns early as passed, so `test.sh`
//! reads these reports, corrects the count and lists them. `scripts/test_stages.py` compiles this file alone.
use std::io::Write;

/// What a skipped test lacks. Under `.ci/run`, a lack of rights or tools is a failure.
#[derive(Clone, Copy)]
pub enum Lack {
    Rights,
    Tool,
    /// A property of the kernel or the hardware, which neither root nor a package provides.
    Machine,
}

/// Marks the current test as skipped; the caller then returns. Call it on the test's thread, which has the test's name.
pub fn skip(lack: Lack, reason: &str) {
    let lack = match lack {
        Lack::Rights => "rights",
        Lack::Tool => "tool",
        Lack::Machine => "machine",
    };
    let thread = std::thread::current();
    let test = thread.name().expect("the thread of a test");
    let line = format!("\nskip  test {test}: {} [{lack}]\n", reason.trim().replace('\n', " "));
    // The harness would capture `eprintln!`. A single write keeps the line whole among the output of other tests.
    std::io::stderr().write_all(line.as_bytes()).expect("standard error");
}
