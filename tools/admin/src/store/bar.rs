//! A progress bar, shown on standard error when that is a terminal.
use indicatif::{ProgressBar, ProgressFinish, ProgressStyle};

/// The minimum progress between two updates of the bar.
const STEP_BYTES: u64 = 1 << 20;

pub struct Bar {
    bar: ProgressBar,
    from: u64,
    shown: u64,
}

impl Bar {
    /// Creates a bar labelled `what` for a scan from log offset `from` to `to`.
    pub fn new(what: &'static str, from: u64, to: u64) -> Bar {
        let bar = ProgressBar::new(to.saturating_sub(from)).with_finish(ProgressFinish::AndClear);
        let style = "{msg} {wide_bar} {bytes}/{total_bytes} {bytes_per_sec} {eta}";
        bar.set_style(ProgressStyle::with_template(style).expect("the template is a valid constant"));
        bar.set_message(what);
        Bar { bar, from, shown: from }
    }

    pub fn at(&mut self, at: u64) {
        if at >= self.shown.saturating_add(STEP_BYTES) {
            self.shown = at;
            self.bar.set_position(at.saturating_sub(self.from));
        }
    }
}
