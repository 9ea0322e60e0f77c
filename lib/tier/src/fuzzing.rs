//! Entry points for the fuzz targets, which only check that nothing panics.
//!
//! Every object of the tier consists of *sections*: a head, a payload and a CRC-32 (`format/section.rs`). That checksum
//! would reject nearly all random input, so these functions pass the input directly to the decoders of payloads. The
//! numbers that they search for are arbitrary.
use crate::format::block::Block;
use crate::format::object::{Kind, ObjectId};
use crate::format::pack::Directory;
use crate::format::row::{QueueId, Target};
use crate::format::section::{self, Decode};
use crate::format::summary::{RowPage, Summary};
use crate::format::table::{Page, Table};
use crate::host::Snapshot;
use crate::manifest::change::Commit;
use crate::manifest::state::State;
use crate::replica::decode_saved_state;
use uringmq_config::tier_url::{Location, check_endpoint};

/// The raw payloads of the sections in `objects`, for use as the fuzzer's seed inputs.
pub fn payloads(mut objects: &[u8]) -> Vec<Vec<u8>> {
    let mut payloads = Vec::new();
    while let Some(bytes) = section::length(objects)
        && let Some(stored) = objects.split_off(..bytes)
        && let Ok(payload) = section::open(stored)
    {
        payloads.push(payload);
    }
    payloads
}

/// Decodes `data` as each kind of section, and searches in the results.
pub fn sections(data: &[u8]) {
    let queue = QueueId { topic: "T".into(), queue: 1 };
    // With the checksum that ends a section, the input reaches the checks of the head and the decompression.
    let with_crc = [data, &crc32fast::hash(data).to_be_bytes()].concat();
    let _ = section::open(data);
    let _ = section::open(&with_crc);
    // A broker's local copy of the manifest's state is one such section.
    let _ = decode_saved_state(&with_crc);
    let _ = section::parse::<Snapshot>(data);
    if let Ok(block) = Block::decode(data.to_vec()) {
        for (_, slot) in block.all() {
            let _ = (block.record(slot), slot.entry());
        }
    }
    if let Ok(directory) = Directory::decode(data.to_vec()) {
        let _ = directory.blocks_from(&queue, Target::Offset(7));
        let _ = directory.keys.pages(&(7..=7));
    }
    let _ = Table::decode(data.to_vec()).map(|table| (table.entries(), table.pages(&(7..=9))));
    let _ = Page::decode(data.to_vec()).map(|page| page.within(&(7..=9)).count());
    let _ = Summary::decode(data.to_vec()).map(|summary| summary.page_of(&queue));
    let _ = RowPage::decode(data.to_vec()).map(|page| page.get(&queue));
}

/// Decodes `data` as a state or as commits, and applies their changes.
pub fn manifest(data: &[u8]) {
    let mut state = State::decode(data.to_vec()).unwrap_or_default();
    let mut rest = data;
    while let Ok((commit, later)) = postcard::take_from_bytes::<Commit>(rest)
        && commit.changes.iter().try_for_each(|change| state.apply(change)).is_ok()
    {
        rest = later;
    }
    let _ = (state.needed_open(), state.spans_after(7).len(), state.bytes());
}

/// Parses `text` as each kind of name.
pub fn names(text: &str) {
    let _ = (
        Location::parse(text).map(|location| location.to_string()),
        check_endpoint(text),
        ObjectId::parse(Kind::Pack, text),
    );
}
