//! Where the parts of a long `jsonb` array or object begin, so that a routine that reads them in a loop does not scan the text each time.
//!
//! A value is known by its address, and gets an outline when it is read for the second time. The outlines of a core last only while
//! routines run on it, and take less than three times the memory of values that are in use.

use super::{
    member, position_of,
    raw::{Raw, Shape},
};
use crate::{
    base::{types::TypeKind, value::Value},
    error::Result,
    sql::expr::functions::Call,
};
use std::{
    cell::{Cell, RefCell},
    cmp::Ordering,
    rc::Rc,
    sync::{Arc, Weak},
};

/// A shorter text is scanned.
const TEXT_BYTES_MIN: usize = 512;
const VALUES_MAX: usize = 16;

/// A value that was read. The weak reference keeps its address from being reused.
type Seen = (Weak<str>, Option<Rc<Outline>>);

thread_local! {
    /// The most recently read is the last.
    static SEEN: RefCell<Vec<Seen>> = const { RefCell::new(Vec::new()) };
    static KEEPERS: Cell<usize> = const { Cell::new(0) };
}

/// Lets this core keep outlines while it lives.
pub struct OutlineKeeper(());

impl OutlineKeeper {
    pub fn start() -> OutlineKeeper {
        KEEPERS.set(KEEPERS.get() + 1);
        OutlineKeeper(())
    }
}

impl Drop for OutlineKeeper {
    fn drop(&mut self) {
        KEEPERS.set(KEEPERS.get() - 1);
        // The list is gone if the thread is ending.
        let _ =
            SEEN.try_with(|seen| seen.borrow_mut().retain(|(text, _)| KEEPERS.get() > 0 && text.strong_count() > 0));
    }
}

struct Outline {
    /// Of each element, or of each name and each value.
    starts: Vec<u32>,
    /// The last long part that was read, by its number. Handing out the same value again lets that get an outline too.
    long_part: Cell<Option<(usize, Arc<str>)>>,
}

/// An array or an object with its outline.
pub(super) struct Outlined {
    text: Arc<str>,
    outline: Rc<Outline>,
}

/// Makes a text the most recently read one, and tells whether it was known, and with which outline.
fn note_read(text: &Arc<str>, new: Option<Rc<Outline>>) -> (bool, Option<Rc<Outline>>) {
    SEEN.with_borrow_mut(|seen| {
        let place = seen.iter().position(|(other, _)| std::ptr::addr_eq(other.as_ptr(), Arc::as_ptr(text)));
        let outline = place.and_then(|place| seen.remove(place).1).or(new);
        seen.retain(|(other, _)| other.strong_count() > 0);
        if seen.len() >= VALUES_MAX {
            seen.remove(0);
        }
        seen.push((Arc::downgrade(text), outline.clone()));
        (place.is_some(), outline)
    })
}

impl Outlined {
    /// For the first argument of a call, or a part of it. `None` if the text is to be scanned.
    pub fn of(call: &Call<'_>, value: Option<&Value>) -> Option<Outlined> {
        let Some(Value::Text(text)) = value else { return None };
        if text.len() < TEXT_BYTES_MIN || KEEPERS.get() == 0 || call.types.first()?.kind != TypeKind::Jsonb {
            return None;
        }
        let whole = Raw(text);
        if !matches!(whole.shape(), Shape::Array | Shape::Object) {
            return None;
        }
        let outline = match note_read(text, None) {
            (false, _) => return None,
            (true, Some(outline)) => outline,
            // Other tasks run during the scan, so the list is not borrowed.
            (true, None) => {
                let starts = whole.parts(whole.shape()).map(|part| u32::try_from(part.offset_in(whole)).ok());
                let outline = Rc::new(Outline { starts: starts.collect::<Option<_>>()?, long_part: Cell::new(None) });
                if KEEPERS.get() > 0 {
                    note_read(text, Some(outline.clone()));
                }
                outline
            }
        };
        Some(Outlined { text: text.clone(), outline })
    }

    pub fn is_array(&self) -> bool {
        Raw(&self.text).shape() == Shape::Array
    }

    /// The number of elements of an array; 0 for an object.
    pub fn length(&self) -> usize {
        if self.is_array() { self.outline.starts.len() } else { 0 }
    }

    /// As [`Raw::element`].
    pub fn element(&self, index: i64) -> Option<Arc<str>> {
        position_of(index, self.length()).map(|number| self.shared(number))
    }

    /// As [`Raw::member`]. Names are sorted by length, and then by their bytes.
    pub fn member(&self, name: &str) -> Result<Option<Arc<str>>> {
        let (mut low, mut high) = (0, if self.is_array() { 0 } else { self.outline.starts.len() / 2 });
        while low < high {
            let middle = low.midpoint(high);
            match member::compare(self.part(2 * middle), name)? {
                Ordering::Less => low = middle + 1,
                Ordering::Equal => return Ok(Some(self.shared(2 * middle + 1))),
                Ordering::Greater => high = middle,
            }
        }
        Ok(None)
    }

    fn part(&self, number: usize) -> Raw<'_> {
        let starts = &self.outline.starts;
        let end = starts.get(number + 1).map_or(self.text.len() - 1, |next| *next as usize);
        Raw(self.text[starts[number] as usize..end].trim_end_matches([' ', ',', ':']))
    }

    fn shared(&self, number: usize) -> Arc<str> {
        let Raw(part) = self.part(number);
        if part.len() < TEXT_BYTES_MIN {
            return part.into();
        }
        let known = self.outline.long_part.take().filter(|(other, _)| *other == number);
        let shared = known.map_or_else(|| part.into(), |(_, shared)| shared);
        self.outline.long_part.set(Some((number, shared.clone())));
        shared
    }
}
