//! What a row's tokens must include if the row is to meet a condition.

use super::write_token;
use crate::base::fiber;

/// Of more required parts than this, some are left out. Each costs reads, and the others have excluded nearly all rows.
const REQUIRED_PARTS_MAX: usize = 48;

/// A condition on the items of a value, and after [`Search::in_column`] on the tokens of a row.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Search {
    /// The index excludes no row.
    All,
    Item(Vec<u8>),
    /// Any item that begins so.
    Prefix(Vec<u8>),
    /// So many of the parts hold, at least one. No part is `All`.
    AtLeast(usize, Vec<Search>),
}

impl Search {
    /// No row meets it.
    pub const NOTHING: Search = Search::AtLeast(1, Vec::new());

    pub fn all_of(parts: impl IntoIterator<Item = Search>) -> Search {
        let mut flat = Vec::new();
        for part in parts {
            match part {
                Search::AtLeast(needed, inner) if needed == inner.len() => flat.extend(inner),
                Search::All => {}
                part if part == Search::NOTHING => return part,
                part => flat.push(part),
            }
        }
        let step = flat.len().div_ceil(REQUIRED_PARTS_MAX).max(1);
        let kept = Vec::from_iter(flat.into_iter().step_by(step));
        Search::at_least(kept.len(), kept)
    }

    pub fn any_of(parts: impl IntoIterator<Item = Search>) -> Search {
        let mut flat = Vec::new();
        for part in parts {
            match part {
                Search::AtLeast(1, mut inner) => {
                    // A long chain of alternatives is not copied at each link.
                    if inner.len() > flat.len() {
                        std::mem::swap(&mut inner, &mut flat);
                    }
                    flat.extend(inner);
                }
                Search::All => return Search::All,
                part => flat.push(part),
            }
        }
        Search::at_least(1, flat)
    }

    /// No part may be `All`.
    pub fn at_least(needed: usize, mut parts: Vec<Search>) -> Search {
        match needed {
            0 => Search::All,
            _ if needed > parts.len() => Search::NOTHING,
            _ if parts.len() == 1 => parts.swap_remove(0),
            _ => Search::AtLeast(needed, parts),
        }
    }

    /// Turns its items into the tokens of a key column.
    pub fn in_column(&mut self, place: usize) {
        fiber::charge(50);
        match self {
            Search::All => {}
            Search::Item(item) => write_token(place, &std::mem::take(item), false, item),
            Search::Prefix(item) => write_token(place, &std::mem::take(item), true, item),
            Search::AtLeast(_, parts) => parts.iter_mut().for_each(|part| fiber::recurse(|| part.in_column(place))),
        }
    }
}
