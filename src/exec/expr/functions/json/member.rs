//! Finds a member of a `jsonb` object by binary search on its normalised text, where names are sorted by length and then by bytes.
//!
//! All names between one of the object's own and the next `{` are its own too. So each such stretch can be bisected without reading
//! its members. Nested objects are skipped by their brackets.

use super::raw::{Raw, Shape};
use crate::{
    base::{fiber, steps},
    error::Result,
};
use std::{cmp::Ordering, ops::Range};

/// A shorter stretch is read member by member.
const BISECTED_BYTES_MIN: usize = 48;
/// Stretches double from this length, so that an early member of a long document is found as quickly as in a short one.
const FIRST_STRETCH_BYTES: usize = 2048;
/// The length of `: ` and of `, `.
const SEPARATOR_BYTES: usize = 2;

/// As [`Raw::member`], for normalised text.
pub(super) fn find<'a>(object: Raw<'a>, name: &str) -> Result<Option<Raw<'a>>> {
    if object.shape() != Shape::Object {
        return Ok(None);
    }
    let text = object.0;
    let (mut at, mut stretch_end) = (1, 0);
    while at + 1 < text.len() {
        if at >= stretch_end {
            let ahead = &text.as_bytes()[at..text.len().min(2 * at + FIRST_STRETCH_BYTES)];
            stretch_end = at + memchr::memchr(b'{', ahead).unwrap_or(ahead.len());
            fiber::charge(30 + (stretch_end - at) / 8);
            at = bisect(text, at..stretch_end, name)?;
        }
        let Some(other) = object.part_at(at) else { break };
        let order = compare(other, name)?;
        if order.is_gt() {
            break;
        }
        let Some(value) = object.part_at(at + other.0.len() + SEPARATOR_BYTES) else { break };
        if order.is_eq() {
            return Ok(Some(value));
        }
        at = value.offset_in(object) + value.0.len() + SEPARATOR_BYTES;
    }
    Ok(None)
}

/// The order of a quoted name and a plain one.
pub(super) fn compare(quoted: Raw<'_>, name: &str) -> Result<Ordering> {
    let other = quoted.unquoted()?;
    Ok((other.len(), &*other).cmp(&(name.len(), name)))
}

/// The start of a member such that all earlier ones of the stretch sort before `name`. The stretch begins with a member.
fn bisect(text: &str, mut stretch: Range<usize>, name: &str) -> Result<usize> {
    while stretch.len() >= BISECTED_BYTES_MIN {
        let middle = stretch.start.midpoint(stretch.end);
        match name_ending_in(text.as_bytes(), middle..stretch.end).filter(|found| found.start > stretch.start) {
            Some(found) => match compare(Raw(&text[found.clone()]), name)? {
                Ordering::Less => stretch.start = found.start,
                Ordering::Equal => return Ok(found.start),
                Ordering::Greater => stretch.end = middle,
            },
            None => stretch.end = middle,
        }
    }
    Ok(stretch.start)
}

/// The first name, with its quotes, whose colon is in the range and which can be recognised without reading from the start.
fn name_ending_in(bytes: &[u8], range: Range<usize>) -> Option<Range<usize>> {
    memchr::memchr_iter(b':', &bytes[range.clone()]).find_map(|offset| {
        let colon = range.start + offset;
        steps::count(1);
        // After these bytes the quote could be escaped, or open a string that begins with a colon.
        let [.., before, b'"'] = bytes[..colon] else { return None };
        if matches!(before, b'\\' | b' ' | b'[' | b'{') {
            return None;
        }
        let start = memchr::memrchr(b'"', &bytes[..colon - 1])?;
        (!bytes[..start].ends_with(b"\\")).then_some(start..colon)
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::{json::Json, random::splitmix64};

    fn word(random: &mut u64) -> String {
        const PIECES: [&str; 14] = ["a", "b", "c", "é", "\"", "\\", ":", "\": ", ", ", " ", "[", "]", "\n", "}"];
        let piece = |draw: u64| if draw.is_multiple_of(97) { "{" } else { PIECES[draw as usize % PIECES.len()] };
        (0..splitmix64(random) % 4).map(|_| piece(splitmix64(random))).collect()
    }

    fn object(random: &mut u64, members_max: u64) -> Json {
        let count = splitmix64(random) % (members_max + 1);
        Json::object((0..count).map(|_| (word(random), value(random, members_max / 8))).collect())
    }

    fn value(random: &mut u64, members_max: u64) -> Json {
        match splitmix64(random) % 20 {
            0 => object(random, members_max),
            1..4 => Json::Array((0..splitmix64(random) % 4).map(|_| value(random, members_max)).collect()),
            4..8 => Json::Null,
            _ => Json::String(word(random)),
        }
    }

    fn written(tree: &Json) -> String {
        let mut text = String::new();
        tree.write(&mut text);
        text
    }

    #[test]
    fn the_text_has_the_members_of_the_tree() {
        let (mut random, mut hits) = (1, 0);
        for _ in 0..200 {
            let tree = object(&mut random, 300);
            let text = written(&tree);
            for _ in 0..60 {
                let name = word(&mut random);
                let found = find(Raw(&text), &name).unwrap().map(|it| it.0.to_owned());
                assert_eq!(found, tree.member(&name).map(written), "{name:?} in {text}");
                hits += usize::from(found.is_some());
            }
        }
        assert!(hits > 2000, "only {hits} names were there");
    }

    #[test]
    #[cfg(debug_assertions)]
    fn a_search_reads_few_members() {
        let text = written(&Json::object((0..5000).map(|number| (format!("k{number}"), Json::Null)).collect()));
        for name in ["k0", "k2500", "k4999", "missing"] {
            let start = steps::taken();
            let found = find(Raw(&text), name).unwrap();
            let searched = steps::taken() - start;
            assert_eq!(found.is_some(), Raw(&text).member(name).unwrap().is_some());
            assert!(searched < 1000 && steps::taken() - start > 40_000, "{name}: {searched}");
        }
    }
}
