//! The fields of anonymous rows.
//!
//! A [`DataType`] is a few plain bytes, so the type of an anonymous row holds only a number, in its modifier. The fields are interned
//! here, for the whole process, because plans move between cores. The number is never stored or sent, and no result depends on it.
//!
//! The table has two generations of bounded size. A shape that nothing uses during a whole generation is forgotten; its rows then have
//! the fields `f1`, `f2` and so on.

use super::{DataType, RowField, TypeKind};
use crate::base::hash::HashMap;
use std::sync::{Arc, LazyLock, Mutex, MutexGuard, PoisonError};

const GENERATION_BYTES_MAX: usize = 16 << 20;

#[derive(Default)]
struct Generation {
    fields: HashMap<i32, Arc<[RowField]>>,
    numbers: HashMap<Arc<[RowField]>, i32>,
    bytes: usize,
}

#[derive(Default)]
struct Shapes {
    young: Generation,
    old: Generation,
    last_number: i32,
}

static SHAPES: LazyLock<Mutex<Shapes>> = LazyLock::new(Mutex::default);

fn shapes() -> MutexGuard<'static, Shapes> {
    SHAPES.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Shapes {
    fn intern(&mut self, fields: Arc<[RowField]>) -> i32 {
        if let Some(&number) = self.young.numbers.get(&fields) {
            return number;
        }
        let number = self.old.numbers.get(&fields).copied().unwrap_or_else(|| {
            self.last_number = self.last_number.checked_add(1).unwrap_or(1);
            self.last_number
        });
        if self.young.bytes > GENERATION_BYTES_MAX {
            self.old = std::mem::take(&mut self.young);
        }
        self.young.bytes += 100 + fields.iter().map(|field| size_of::<RowField>() + field.name.len()).sum::<usize>();
        self.young.numbers.insert(fields.clone(), number);
        self.young.fields.insert(number, fields);
        number
    }

    fn find(&mut self, number: i32) -> Option<Arc<[RowField]>> {
        if let Some(fields) = self.young.fields.get(&number) {
            return Some(fields.clone());
        }
        let fields = self.old.fields.get(&number)?.clone();
        self.intern(fields.clone());
        Some(fields)
    }
}

impl DataType {
    /// The type of an anonymous row with these fields.
    pub fn record(fields: Vec<RowField>) -> DataType {
        DataType::of(TypeKind::Record).with_modifier(shapes().intern(fields.into()))
    }

    /// The fields of an anonymous row, or of the elements of an array of them, if they are known.
    pub fn shape(&self) -> Option<Arc<[RowField]>> {
        if self.kind == TypeKind::Record && self.modifier > 0 { shapes().find(self.modifier) } else { None }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shape_in_use_outlives_generations() {
        let shape = |name: String| Arc::from([RowField::new(name, DataType::of(TypeKind::Int4))]);
        let mut shapes = Shapes::default();
        let (used, idle) = (shapes.intern(shape("used".into())), shapes.intern(shape("idle".into())));
        for round in 0..40 {
            shapes.intern(shape(format!("{round}{}", "x".repeat(1 << 20))));
            assert_eq!(shapes.find(used), Some(shape("used".into())));
        }
        assert_eq!(shapes.find(idle), None);
        assert_eq!(shapes.intern(shape("used".into())), used);
    }
}
