//! A progress bar that counts messages. It is shown on standard error when that is a terminal.
use indicatif::{ProgressBar, ProgressFinish, ProgressStyle};

pub(crate) fn bar(what: &'static str, total: u64) -> ProgressBar {
    let style =
        ProgressStyle::with_template("{msg} {wide_bar} {human_pos}/{human_len} {eta}").expect("a constant template");
    ProgressBar::new(total).with_style(style).with_message(what).with_finish(ProgressFinish::AndClear)
}
