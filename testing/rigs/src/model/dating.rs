//! Dates a file by the broker's stepped clock. The kernel dates files by the machine's clock, which a step of the
//! broker's clock leaves alone. A real step moves both, and the broker compares them to tell when it saved its offsets.
use std::fs::File;
use std::io::{self, ErrorKind};
use std::path::Path;
use std::time::{Duration, SystemTime};

#[derive(Default)]
pub(super) struct Dating {
    /// The machine's time of each step, and the clock's error in seconds from then on. Oldest first.
    steps: Vec<(SystemTime, i64)>,
    /// The dates already given, which must not be shifted again.
    given: Vec<SystemTime>,
}

impl Dating {
    pub(super) fn stepped(&mut self, at: SystemTime, error_s: i64) {
        self.steps.push((at, error_s));
    }

    /// Gives the file, if it exists, the date that the broker's clock showed when it was written.
    pub(super) fn apply(&mut self, path: &Path) -> io::Result<()> {
        let file = match File::open(path) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
            opened => opened?,
        };
        let written = file.metadata()?.modified()?;
        if self.given.contains(&written) {
            return Ok(());
        }
        let error_s = self.steps.iter().rfind(|(at, _)| *at <= written).map_or(0, |(_, error_s)| *error_s);
        let error = Duration::from_secs(error_s.unsigned_abs());
        let date = if error_s < 0 { written - error } else { written + error };
        self.given.push(date);
        file.set_modified(date)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_is_shifted_once_by_the_error_at_its_writing() {
        let at = |seconds| SystemTime::UNIX_EPOCH + Duration::from_secs(seconds);
        let mut dating = Dating::default();
        dating.stepped(at(1000), -5);
        dating.stepped(at(2000), 3600);
        let file = tempfile::NamedTempFile::new().unwrap();
        for (written, expected) in [(500, 500), (1500, 1495), (2500, 6100)] {
            file.as_file().set_modified(at(written)).unwrap();
            for _ in 0..2 {
                dating.apply(file.path()).unwrap();
                assert_eq!(file.as_file().metadata().unwrap().modified().unwrap(), at(expected));
            }
        }
    }
}
