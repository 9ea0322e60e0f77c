use super::tests::{new, record};
use super::*;

const PHY: u64 = 0x12_3456_789A;
const TEXT: &str = "TAGS\u{1}A\u{2}amount\u{1}100\u{2}";
const BOTH: [Checksums; 2] = [Checksums::Seal, Checksums::SealAndProperty];

fn stored(r: &NewRecord<'_>, checksums: Checksums) -> Vec<u8> {
    let mut out = Vec::new();
    encode_with(&mut out, r, checksums, usize::MAX).unwrap();
    patch(&mut out, 7, PHY, 5);
    out
}

/// As every reader of the log decides it.
fn is_accepted(bytes: &[u8]) -> bool {
    matches!(parse(bytes, true), Ok(Found::Record(found)) if found.phy_offset as u64 == PHY)
}

#[test]
fn every_flipped_bit_is_detected() {
    let long = "T".repeat(130);
    let wide = NewRecord { born_host: "[::1]:1".parse().unwrap(), ..new(&long, "a\u{1}b") };
    for r in [new("T", TEXT), NewRecord { body: b"", ..new("T", "") }, wide] {
        for checksums in BOTH {
            let good = stored(&r, checksums);
            assert!(is_accepted(&good) && is_sealed(&good));
            for bit in 0..8 * good.len() {
                let mut bad = good.repeat(2);
                bad[bit / 8] ^= 1 << (bit % 8);
                assert!(!is_accepted(&bad), "{checksums:?}, byte {}", bit / 8);
            }
        }
    }
}

#[test]
fn a_lost_sector_is_detected_wherever_it_begins() {
    let good = stored(&new("T", TEXT), Checksums::Seal);
    for from in 0..good.len() {
        for filler in [0, 0xA5, 0xFF] {
            let mut bad = good.clone();
            bad[from..].fill(filler);
            assert!(!is_accepted(&bad), "{filler} from {from}");
        }
    }
}

#[test]
fn a_seal_is_not_a_property() {
    let sealed = stored(&new("T", TEXT), Checksums::Seal);
    assert_eq!(record(&sealed).properties, TEXT);
    let raw = std::str::from_utf8(&sealed[layout(&sealed).unwrap().properties..]).unwrap();
    assert_eq!(raw.len(), TEXT.len() + SEAL_BYTES);
    assert!(properties(raw).eq(properties(TEXT)));
}

#[test]
fn stale_checksums_in_the_copy_of_another_broker_are_not_damage() {
    for checksums in BOTH {
        let mut copy = stored(&new("T", TEXT), checksums);
        copy[PHY_OFFSET_AT..][..8].copy_from_slice(&(PHY + 200).to_be_bytes());
        assert!(record(&copy).properties.starts_with(TEXT));
        assert!(!is_sealed(&copy));
        assert_eq!(prop_crc_matches(&copy), (checksums == Checksums::SealAndProperty).then_some(false));
    }
}

#[test]
fn no_text_of_a_producer_makes_a_record_look_damaged() {
    let other = stored(&new("Other", TEXT), Checksums::SealAndProperty);
    let forwarded = std::str::from_utf8(&other[layout(&other).unwrap().properties..]).unwrap();
    for text in [forwarded, &forwarded[SEAL_BYTES..], &forwarded.replace('\u{3}', "x"), &"\0".repeat(20)] {
        for checksums in [Checksums::Body, Checksums::Seal, Checksums::SealAndProperty] {
            assert!(is_accepted(&stored(&new("T", text), checksums)), "{text:?} {checksums:?}");
        }
    }
}

#[test]
fn the_property_has_apaches_form() {
    let bytes = stored(&new("T", "a\u{1}b"), Checksums::SealAndProperty);
    let crc = body_crc(&bytes[..bytes.len() - 20]);
    let digits = String::from_iter(format!("{crc:010}").chars().rev());
    assert_eq!(record(&bytes).properties, format!("a\u{1}b\u{2}__CRC32#\u{1}{digits}\u{2}"));
}

#[test]
fn the_writers_properties_and_a_second_patch_are_covered() {
    let (free, text) = ("\u{2}".repeat(33), "INNER_BASE\u{1}12\u{2}");
    for checksums in BOTH {
        let mut bytes = Vec::new();
        encode_with(&mut bytes, &NewRecord { more_properties: &free, ..new("T", TEXT) }, checksums, 1000).unwrap();
        let size = finish(&mut bytes, free.len(), text);
        bytes.truncate(size);
        let known = stored(&NewRecord { more_properties: text, ..new("T", TEXT) }, checksums);
        patch(&mut bytes, 7, PHY, 5);
        assert_eq!(bytes, known);
        patch(&mut bytes, 8, PHY, 6);
        assert!(is_accepted(&bytes));
    }
}

#[test]
fn checksums_give_way_at_the_limits() {
    use Checksums::{Body, Seal, SealAndProperty};
    for (room, want) in [(0, Body), (13, Body), (14, Seal), (33, Seal), (34, SealAndProperty)] {
        let text = format!("a\u{1}{}\u{2}", "x".repeat(PROPERTIES_BYTES_MAX - 3 - room));
        let small = stored(&new("T", TEXT), Body).len();
        for (text, bytes_max) in [(text.as_str(), usize::MAX), (TEXT, small + room)] {
            let got = encode_with(&mut Vec::new(), &new("T", text), SealAndProperty, bytes_max);
            assert_eq!(got, Ok(want), "{room}");
        }
    }
}
