//! A change as the value of a sorted record.

use crate::{
    base::varint::{Reader, put_bytes, put_number},
    error::{Error, Result},
};

/// What a key held before and after a commit.
#[derive(Clone, Copy)]
pub struct Change<'a> {
    pub old: Option<&'a [u8]>,
    pub new: Option<&'a [u8]>,
}

impl<'a> Change<'a> {
    pub fn insert(row: &'a [u8]) -> Change<'a> {
        Change { old: None, new: Some(row) }
    }

    pub fn delete(row: &'a [u8]) -> Change<'a> {
        Change { old: Some(row), new: None }
    }

    /// `origin` is the number of its tablet or table.
    pub fn encode(self, origin: u32) -> Vec<u8> {
        let sides = [self.old, self.new];
        let mut out = Vec::with_capacity(17 + sides.iter().flatten().map(|side| side.len()).sum::<usize>());
        put_number(origin.into(), &mut out);
        for side in sides {
            out.push(u8::from(side.is_some()));
            put_bytes(side.unwrap_or_default(), &mut out);
        }
        out
    }

    pub fn decode(bytes: &'a [u8]) -> Result<(u32, Change<'a>)> {
        let mut reader = Reader(bytes);
        let origin = reader.number();
        let mut side = || reader.byte().zip(reader.bytes()).map(|(exists, bytes)| (exists == 1).then_some(bytes));
        let change = side().zip(side()).map(|(old, new)| Change { old, new });
        origin.zip(change).ok_or_else(|| Error::internal("a sorted change cannot be read"))
    }
}
