//! Decoded columns in the compact form in which they are cached.
//!
//! A scan copies what it takes from the cache anyway, and widening a number costs no more than copying it. So integers, dates and
//! scaled numbers are stored as short offsets from their minimum, and a few different strings as codes.

use crate::base::{
    batch::{Column, ColumnData, Decimals, Digits, Strings},
    hash::HashMap,
};

/// The most different strings that get codes.
const DICTIONARY_MAX: usize = 64;
/// Strings that are shorter on average are quicker to copy than to look up.
const CODED_BYTES_MIN: usize = 4;

/// An immutable column.
pub struct PackedColumn {
    /// The column itself if it is not packed. Otherwise its NULLs and its type, with the dictionary as its only rows.
    shell: Column,
    base: i64,
    codes: Codes,
}

enum Codes {
    Unpacked,
    One(Vec<u8>),
    Two(Vec<u16>),
    Four(Vec<u32>),
}

impl PackedColumn {
    /// A copy of a column.
    pub fn new(column: &Column) -> PackedColumn {
        let packed = match &column.data {
            ColumnData::Int4(vector) => offsets(vector).zip(Some(ColumnData::Int4(Vec::new()))),
            ColumnData::Date(vector) => offsets(vector).zip(Some(ColumnData::Date(Vec::new()))),
            ColumnData::Int8(vector) => offsets(vector).zip(Some(ColumnData::Int8(Vec::new()))),
            ColumnData::Decimal(Decimals { digits: Digits::Narrow(vector), scale, scales: None }) => {
                offsets(vector).zip(Some(ColumnData::Decimal(Decimals::narrow(Vec::new(), *scale))))
            }
            ColumnData::Text(strings) => {
                dictionary(strings).map(|(codes, words)| ((0, Codes::One(codes)), ColumnData::Text(words)))
            }
            _ => None,
        };
        match packed {
            Some(((base, codes), data)) => {
                PackedColumn { shell: Column { data, nulls: column.nulls.clone() }, base, codes }
            }
            None => PackedColumn { shell: column.clone(), base: 0, codes: Codes::Unpacked },
        }
    }

    /// Memory held.
    pub fn bytes(&self) -> usize {
        let codes = match &self.codes {
            Codes::Unpacked => 0,
            Codes::One(codes) => codes.capacity(),
            Codes::Two(codes) => codes.capacity() * 2,
            Codes::Four(codes) => codes.capacity() * 4,
        };
        size_of::<PackedColumn>() + codes + self.shell.held_bytes() + self.shell.outside_bytes()
    }

    /// The given rows, or all.
    pub fn unpack(&self, rows: Option<&[u32]>) -> Column {
        let (shell, base) = (&self.shell, self.base);
        let narrow = || self.widened(rows, |code| (base as i32).wrapping_add(code as i32));
        let wide = || self.widened(rows, |code| base + i64::from(code));
        let data = match (&self.codes, &shell.data) {
            (Codes::Unpacked, _) => return rows.map_or_else(|| shell.clone(), |rows| shell.take(rows)),
            (_, ColumnData::Int4(_)) => ColumnData::Int4(narrow()),
            (_, ColumnData::Date(_)) => ColumnData::Date(narrow()),
            (_, ColumnData::Int8(_)) => ColumnData::Int8(wide()),
            (_, ColumnData::Decimal(decimals)) => ColumnData::Decimal(Decimals::narrow(wide(), decimals.scale)),
            (_, words) => Column { data: words.clone(), nulls: None }.take(&self.widened(rows, |code| code)).data,
        };
        let nulls = shell.nulls.as_ref().map(|nulls| rows.map_or_else(|| nulls.clone(), |rows| nulls.take(rows)));
        Column { data, nulls }
    }

    fn widened<T>(&self, rows: Option<&[u32]>, value: impl Fn(u32) -> T) -> Vec<T> {
        fn each<C: Copy + Into<u32>, T>(codes: &[C], rows: Option<&[u32]>, value: impl Fn(u32) -> T) -> Vec<T> {
            match rows {
                None => codes.iter().map(|code| value((*code).into())).collect(),
                Some(rows) => rows.iter().map(|row| value(codes[*row as usize].into())).collect(),
            }
        }
        match &self.codes {
            Codes::Unpacked => Vec::new(),
            Codes::One(codes) => each(codes, rows, value),
            Codes::Two(codes) => each(codes, rows, value),
            Codes::Four(codes) => each(codes, rows, value),
        }
    }
}

/// The minimum and the offsets from it, if these are shorter than the numbers.
fn offsets<T: Copy + Ord + Into<i64>>(numbers: &[T]) -> Option<(i64, Codes)> {
    let (least, most): (i64, i64) = (numbers.iter().copied().min()?.into(), numbers.iter().copied().max()?.into());
    let each = numbers.iter().map(|number| Into::<i64>::into(*number).wrapping_sub(least));
    let codes = match most.abs_diff(least) {
        0..=0xff => Codes::One(each.map(|offset| offset as u8).collect()),
        0x100..=0xffff => Codes::Two(each.map(|offset| offset as u16).collect()),
        0x1_0000..=0xffff_ffff if size_of::<T>() > 4 => Codes::Four(each.map(|offset| offset as u32).collect()),
        _ => return None,
    };
    Some((least, codes))
}

/// The code of each string and the string of each code, if there are few.
fn dictionary(strings: &Strings) -> Option<(Vec<u8>, Strings)> {
    if strings.bytes.len() < CODED_BYTES_MIN * strings.len() {
        return None;
    }
    let (mut known, mut words) = (HashMap::<&[u8], u8>::default(), Strings::default());
    let mut codes = Vec::with_capacity(strings.len());
    for text in strings.iter_bytes() {
        codes.push(*known.entry(text).or_insert_with(|| {
            words.push_bytes(text);
            (words.len() - 1) as u8
        }));
        if words.len() > DICTIONARY_MAX {
            return None;
        }
    }
    Some((codes, words))
}

#[cfg(test)]
mod tests {
    use super::PackedColumn;
    use crate::base::{
        batch::Column,
        generate::{Generator, column_types},
        types::{DataType, TypeKind},
        value::Value,
    };

    fn assert_comes_back(column: &Column, rows: &[u32]) {
        let (packed, shown) = (PackedColumn::new(column), |it: &Column| format!("{:?}", Vec::from_iter(it.values())));
        assert_eq!(shown(&packed.unpack(None)), shown(column));
        assert_eq!(shown(&packed.unpack(Some(rows))), shown(&column.take(rows)));
    }

    #[test]
    fn columns_of_every_type_come_back() {
        let mut random = Generator::new(9);
        for (data_type, different) in column_types().into_iter().flat_map(|it| [(it, 1), (it, 3), (it, 90)]) {
            let mut values: Vec<Value> = (0..different).map(|_| random.value(data_type)).collect();
            values.extend((random.below(2) == 0).then_some(Value::Null));
            let mut column = Column::new(data_type);
            (0..200).for_each(|_| column.push(values[random.below(values.len())].clone()));
            assert_comes_back(&column, &[0, 7, 8, 199]);
        }
    }

    #[test]
    fn offsets_are_as_short_as_the_range_allows() {
        let ranges = [(255, 1), (256, 2), (0xffff, 2), (0x1_0000, 4), (0xffff_ffff, 4), (0x1_0000_0000, 8)];
        for (least, (range, width)) in
            [i64::MIN, -1, i64::MAX - (1 << 32)].into_iter().flat_map(|it| ranges.map(|range| (it, range)))
        {
            let mut column = Column::new(DataType::of(TypeKind::Int8));
            (0..1000).for_each(|row| column.push(Value::Int8(least + row % 2 * range)));
            assert_comes_back(&column, &[1, 2]);
            assert_eq!(PackedColumn::new(&column).bytes() / 1000, width);
        }
    }
}
