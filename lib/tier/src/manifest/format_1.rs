//! The manifest's state as tier format 1 encodes it. Format 2 appends fields, so no encoding is valid in both.
use super::state::{Claim, Fingerprint, SnapshotRef, Span, State, Topic};
use crate::error::Malformed;
use crate::format::pack::PackRef;
use crate::format::section::{self, Decode};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct State1 {
    number: u64,
    crc: u32,
    base: u64,
    older_base: u64,
    claim_number: u64,
    claim: Claim,
    log_end: u64,
    last_record: Option<Fingerprint>,
    topics: BTreeMap<Arc<str>, Arc<Topic>>,
    open: Vec<PackRef>,
    spans: Arc<Vec<Span>>,
    restore_packs: Arc<Vec<PackRef>>,
    snapshot: Option<Arc<SnapshotRef>>,
}

impl From<State1> for State {
    fn from(old: State1) -> Self {
        State {
            number: old.number,
            crc: old.crc,
            base: old.base,
            older_base: old.older_base,
            claim_number: old.claim_number,
            claim: old.claim,
            log_end: old.log_end,
            last_record: old.last_record,
            topics: old.topics,
            open: old.open,
            spans: old.spans,
            restore_packs: old.restore_packs,
            snapshot: old.snapshot,
            ..State::default()
        }
    }
}

impl Decode for State {
    fn decode(raw: Vec<u8>) -> Result<Self, Malformed> {
        let state = section::parse(&raw).or_else(|_| section::parse::<State1>(&raw).map(State::from))?;
        state.check().map(|()| state)
    }
}
