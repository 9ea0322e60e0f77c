//! The flaws of the cluster rig that concern files. Draws one file from a listing of a store, and harms it. No file is
//! known by name, so new ones are covered too.
use crate::cluster::rng::SeededRng;
use std::fs::{self, File};
use std::io;
use std::ops::Range;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};

const SECTOR_BYTES: usize = 512;

#[derive(Clone, Copy, Debug)]
pub(super) enum Harm<'a> {
    Damage,
    Truncate,
    Delete,
    /// Takes the file from this earlier copy of the store.
    RollBack(&'a Path),
}

/// Harms one file of `store`. Returns its relative path and what was done to it.
pub(super) fn harm_one(store: &Path, harm: Harm<'_>, rng: &mut SeededRng) -> io::Result<(PathBuf, String)> {
    let mut files = Vec::new();
    list(store, Path::new(""), &mut files)?;
    files.sort();
    while !files.is_empty() {
        let file = if rng.below(3) == 0 { draw_by_size(store, &files, rng) } else { draw(&files, 0, rng) }.clone();
        match apply(store, &file, harm, rng) {
            Ok(Some(how)) => return Ok((file, how)),
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            _ => files.retain(|other| *other != file),
        }
    }
    Err(io::Error::other(format!("no file would be changed by {harm:?}")))
}

fn list(store: &Path, dir: &Path, files: &mut Vec<PathBuf>) -> io::Result<()> {
    for entry in fs::read_dir(store.join(dir))? {
        let entry = entry?;
        let path = dir.join(entry.file_name());
        if entry.file_type()?.is_dir() { list(store, &path, files)? } else { files.push(path) }
    }
    Ok(())
}

/// Draws a file by its space on the disk, as a bad sector would.
fn draw_by_size<'a>(store: &Path, files: &'a [PathBuf], rng: &mut SeededRng) -> &'a PathBuf {
    let mut total = 0;
    let ends = Vec::from_iter(files.iter().map(|file| {
        total += 1 + fs::metadata(store.join(file)).map_or(0, |found| found.blocks());
        total
    }));
    let block = rng.below(total);
    &files[ends.partition_point(|end| *end <= block)]
}

/// Descends the sorted listing one level at a time. Entries whose names differ only in digits count as one, and weigh
/// by the logarithm of their number of files. So hundreds of queues do not crowd out the rest.
fn draw<'a>(files: &'a [PathBuf], depth: usize, rng: &mut SeededRng) -> &'a PathBuf {
    let name = |file: &PathBuf| Some(file.iter().nth(depth)?.to_string_lossy().replace(char::is_numeric, ""));
    if name(&files[0]).is_none() {
        return &files[rng.below(files.len() as u64) as usize];
    }
    let families = files.chunk_by(|a, b| name(a) == name(b));
    let lots = families.flat_map(|family| std::iter::repeat_n(family, 1 + 2 * family.len().ilog2() as usize));
    draw(rng.pick(&Vec::from_iter(lots)), depth + 1, rng)
}

/// Returns `None` if the harm would not change the file.
fn apply(store: &Path, file: &Path, harm: Harm<'_>, rng: &mut SeededRng) -> io::Result<Option<String>> {
    let path = store.join(file);
    let bytes = fs::read(&path)?;
    let opened = File::options().write(true).open(&path)?;
    let how = match (harm, used_sector(&bytes, rng)) {
        (Harm::Delete, _) => fs::remove_file(&path).map(|()| "deleted".to_owned())?,
        (Harm::RollBack(earlier), _) => {
            let earlier = fs::read(earlier.join(file))?;
            if earlier == bytes {
                return Ok(None);
            }
            fs::write(&path, earlier).map(|()| "rolled back".to_owned())?
        }
        (_, None) => return Ok(None),
        (Harm::Truncate, Some(used)) => {
            let end = if rng.below(4) == 0 { 0 } else { used.start as u64 + rng.below(used.len() as u64) };
            opened.set_len(end).map(|()| format!("truncated from {} to {end} bytes", bytes.len()))?
        }
        (Harm::Damage, Some(used)) if rng.below(3) == 0 => {
            opened.write_all_at(&vec![0; used.len()], used.start as u64).map(|()| format!("bytes {used:?} zeroed"))?
        }
        (Harm::Damage, Some(used)) => {
            let at = used.start + rng.below(used.len() as u64) as usize;
            let flipped = bytes[at] ^ (1 << rng.below(8));
            opened.write_all_at(&[flipped], at as u64)?;
            format!("byte {at} changed from {:#04x} to {flipped:#04x}", bytes[at])
        }
    };
    opened.sync_all().map(|()| Some(how))
}

/// Draws a sector that is not all zeros, and returns its range without the zeros at either end.
fn used_sector(bytes: &[u8], rng: &mut SeededRng) -> Option<Range<usize>> {
    let is_used = |(_, sector): &(usize, &[u8])| **sector != [0; SECTOR_BYTES][..sector.len()];
    let used = Vec::from_iter(bytes.chunks(SECTOR_BYTES).enumerate().filter(is_used));
    let (index, sector) = used.get(rng.below(used.len() as u64) as usize)?;
    let first = sector.iter().position(|byte| *byte != 0)?;
    let last = sector.iter().rposition(|byte| *byte != 0)?;
    Some(index * SECTOR_BYTES + first..index * SECTOR_BYTES + last + 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hundreds_of_queues_do_not_crowd_out_other_files() {
        let rare = ["checkpoint", "config/topics.json", "consumequeue/Orders/0/00"];
        let queues = (0..500).map(|topic| format!("consumequeue/T{topic}/0/00"));
        let mut files = Vec::from_iter(queues.chain(rare.map(String::from)).map(PathBuf::from));
        files.sort();
        let mut rng = SeededRng(1);
        let drawn = Vec::from_iter((0..200).map(|_| draw(&files, 0, &mut rng)));
        for file in rare {
            assert!(drawn.iter().filter(|path| path.ends_with(file)).count() >= 3, "{file}");
        }
    }

    #[test]
    fn each_harm_changes_used_bytes() {
        let (store, earlier) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        fs::write(earlier.path().join("used"), "earlier").unwrap();
        for dir in [&store, &earlier] {
            fs::write(dir.path().join("blank"), [0; 100]).unwrap();
        }
        let content = [&[0; 5000][..], b"used", &[0; 5000]].concat();
        let mut rng = SeededRng(1);
        for harm in [Harm::Damage, Harm::Truncate, Harm::RollBack(earlier.path())].repeat(8) {
            fs::write(store.path().join("used"), &content).unwrap();
            let (file, how) = harm_one(store.path(), harm, &mut rng).unwrap();
            assert_eq!(file, Path::new("used"));
            assert_ne!(fs::read(store.path().join(file)).unwrap().get(5000..5004), Some(&b"used"[..]), "{how}");
        }
        let (file, _) = harm_one(store.path(), Harm::Delete, &mut rng).unwrap();
        assert!(!store.path().join(file).exists());
    }
}
