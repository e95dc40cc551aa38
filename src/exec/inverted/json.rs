//! The items of `jsonb`: a hash of each scalar with its path, and with `jsonb_ops` a hash of the path of each member.
//!
//! A path is the names of the members from the top. Arrays are left out, since containment and lax paths ignore positions.

use super::Search;
use crate::base::{
    fiber,
    json::{self, Json},
    key,
    types::{DataType, TypeKind},
    value::Value,
};
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// The hash of a path.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Path(u64);

impl Path {
    pub const TOP: Path = Path(0);

    pub fn member(self, name: &str) -> Path {
        Path(xxh3_64_with_seed(name.as_bytes(), self.0))
    }

    fn member_item(self) -> [u8; 8] {
        self.0.to_be_bytes()
    }

    /// `None` for an array or object.
    fn scalar_item(self, value: &Json) -> Option<[u8; 8]> {
        let hash = |kind: u64, bytes: &[u8]| xxh3_64_with_seed(bytes, self.0 ^ kind).to_be_bytes();
        Some(match value {
            Json::Null => hash(1, &[]),
            Json::Bool(truth) => hash(2, &[u8::from(*truth)]),
            Json::String(text) => hash(3, text.as_bytes()),
            Json::Number(number) => {
                let (mut bytes, numeric) = (Vec::new(), DataType::of(TypeKind::Numeric));
                key::encode_value(&Value::Numeric(number.clone()), numeric, false, false, &mut bytes);
                hash(4, &bytes)
            }
            Json::Array(_) | Json::Object(_) => return None,
        })
    }

    /// The documents that have anything here.
    pub fn exists(self, has_members: bool) -> Search {
        if has_members && self != Path::TOP { Search::Item(self.member_item().to_vec()) } else { Search::All }
    }

    /// The documents that have a scalar here.
    pub fn has(self, value: &Json) -> Search {
        self.scalar_item(value).map_or(Search::All, |item| Search::Item(item.to_vec()))
    }
}

pub(super) fn each_item(text: &str, has_members: bool, add: &mut dyn FnMut(&[u8]) -> Option<()>) -> Option<()> {
    visit(&json::parse(text).ok()?, Path::TOP, has_members, add)
}

fn visit(value: &Json, path: Path, has_members: bool, add: &mut dyn FnMut(&[u8]) -> Option<()>) -> Option<()> {
    fiber::recurse(|| match value {
        Json::Array(elements) => elements.iter().try_for_each(|element| visit(element, path, has_members, add)),
        Json::Object(members) => members.iter().try_for_each(|(name, value)| {
            let path = path.member(name);
            if has_members {
                add(&path.member_item())?;
            }
            visit(value, path, has_members, add)
        }),
        scalar => add(&path.scalar_item(scalar)?),
    })
}

/// The documents that may contain `part` at a path.
pub fn containing(part: &Json, path: Path, has_members: bool) -> Search {
    fiber::charge(100);
    let inner = |value, path| fiber::recurse(|| containing(value, path, has_members));
    let search = match part {
        Json::Array(elements) => Search::all_of(elements.iter().map(|element| inner(element, path))),
        Json::Object(members) => Search::all_of(members.iter().map(|(name, value)| inner(value, path.member(name)))),
        scalar => path.has(scalar),
    };
    if search == Search::All { path.exists(has_members) } else { search }
}

/// The documents for which the operator `?` may hold.
pub fn having_key(name: &str) -> Search {
    Search::any_of([Path::TOP.member(name).exists(true), Path::TOP.has(&Json::String(name.to_owned()))])
}
