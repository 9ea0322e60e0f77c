//! Valid inputs to start from: the protocol's golden files, which Apache's own classes wrote.
use std::fs;
use std::path::Path;

pub type Seeds = Vec<Vec<u8>>;

/// Returns the decoded contents of the golden files whose names begin with one of `prefixes`, sorted by name.
pub fn goldens(prefixes: &[&str]) -> Seeds {
    let dir = fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/../../proto/tests/golden/hex")).expect("the goldens");
    let mut paths: Vec<_> = dir.map(|entry| entry.expect("a golden").path()).collect();
    paths.retain(|path| {
        prefixes.iter().any(|prefix| path.file_name().is_some_and(|name| name.to_string_lossy().starts_with(prefix)))
    });
    paths.sort();
    let bytes = |path| {
        let text = fs::read_to_string(path).expect("a golden");
        let digits: Vec<u8> =
            text.lines().skip(1).flat_map(str::chars).filter_map(|c| Some(c.to_digit(16)? as u8)).collect();
        digits.chunks(2).map(|pair| pair[0] << 4 | pair[1]).collect()
    };
    paths.iter().map(bytes).collect()
}

pub fn texts(texts: &[&str]) -> Seeds {
    texts.iter().map(|text| text.as_bytes().to_vec()).collect()
}

/// Adds the seeds to a target's corpus, before libFuzzer reads it.
pub fn write(target: &str, seeds: Seeds) {
    let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("targets/corpus").join(target);
    fs::create_dir_all(&dir).expect("the corpus directory");
    for (nth, seed) in seeds.iter().enumerate() {
        fs::write(dir.join(format!("seed-{nth}")), seed).expect("a seed");
    }
}
