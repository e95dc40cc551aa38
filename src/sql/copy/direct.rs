//! Rows of COPY's text and csv formats straight to keys, stored rows and index entries: no list of fields, and no value for
//! the common types. It knows the plain case only; whoever drives it takes every row that it does not the long way, which
//! also finds the words for whatever is wrong with it.
//!
//! What it makes is what [`crate::sql::modify::Layout::insert`] makes; the tests compare them.

use crate::{
    base::{
        ids::{IndexId, PartitionId, TabletId},
        key,
        limits::KEY_BYTES_MAX,
        row::RowEncoder,
        text::{self, Style},
        types::{DataType, TypeKind},
        value::Value,
    },
    catalog::{Catalog, Keyspace, Table},
    sql::utility::{CopyFormat, CopyOptions},
};
use std::{ops::Range, sync::Arc};

/// More digits may be more than 64 bits hold; they take the long way.
const PLAIN_DIGITS_MAX: usize = 18;
const SPACES: &str = "                                                                ";

/// What one table's rows need, and the memory that a row is put together in.
pub struct Direct {
    delimiter: u8,
    null: Vec<u8>,
    style: Style,
    version: u32,
    /// One for each stored position.
    columns: Vec<Column>,
    /// How many of them come from the stream.
    fields: usize,
    has_key: bool,
    table: Table,
    keyspace: Keyspace,
    key: Vec<u8>,
    row: Vec<u8>,
    /// The bucket and the tablet of the row read last.
    place: (PartitionId, TabletId),
    indexes: Vec<Entries>,
    /// What the row read last adds to the keys of index entries, in the order of the row's columns.
    parts: Vec<u8>,
    /// Where in `parts` each part of each index lies.
    spans: Vec<Range<usize>>,
    /// Where a `char(n)` is padded.
    padded: String,
}

/// A write of the row read last.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Made<'a> {
    pub tablet: TabletId,
    pub key: &'a [u8],
    pub value: &'a [u8],
    /// Nothing may live at the key.
    pub insert: bool,
}

/// The entries of one index.
struct Entries {
    unique: bool,
    placing: Placing,
    /// Its parts' places in `spans`.
    spans: Range<usize>,
    /// The entry of the row read last.
    key: Vec<u8>,
    tablet: TabletId,
    insert: bool,
}

/// What decides the tablet of an entry.
enum Placing {
    Row,
    Columns,
    /// The index's own keyspace, once [`Direct::with_index_keyspaces`] has found it.
    Keyspace(Option<Arc<Keyspace>>),
}

impl Placing {
    fn of(index: &crate::catalog::Index) -> Placing {
        match index.keyspace {
            Some(_) => Placing::Keyspace(None),
            None if index.is_global() => Placing::Columns,
            None => Placing::Row,
        }
    }
}

/// How a column takes part in an index.
struct Part {
    /// Which of `indexes`.
    index: usize,
    span: usize,
    descending: bool,
    nulls_first: bool,
}

struct Column {
    /// Filled from the stream; others are NULL.
    is_field: bool,
    is_key: bool,
    not_null: bool,
    data_type: DataType,
    kind: Kind,
    /// Index entries that hold its value.
    parts: Vec<Part>,
}

/// How a field is read.
enum Kind {
    Integer {
        min: i64,
        max: i64,
    },
    /// Taken as it is up to so many bytes.
    Text {
        bytes_max: usize,
    },
    /// `char(n)`: ASCII is padded to so many bytes.
    Padded {
        length: usize,
    },
    Other,
}

/// Whether the keys of an index are made of a line's fields, as they are.
fn has_keys_of_fields(index: &crate::catalog::Index) -> bool {
    index.expression.is_none() && index.is_plain() && !index.has_extended_entries() && index.collated.is_empty()
}

impl Direct {
    /// For a table whose rows come in `columns` (stored positions) with nothing to be filled in; `None` if that takes the
    /// long way.
    pub fn new(
        table: &Table,
        keyspace: &Keyspace,
        columns: &[usize],
        options: &CopyOptions,
        style: Style,
    ) -> Option<Direct> {
        let key: Vec<usize> = table.key_positions().collect();
        let rising = |positions: &[usize]| positions.windows(2).all(|pair| pair[0] < pair[1]);
        let is_plain = match options.format {
            CopyFormat::Text => true,
            CopyFormat::Csv => options.force_not_null.is_empty() && options.force_null.is_empty(),
            CopyFormat::Binary => false,
        };
        if !is_plain || !rising(columns) || !rising(&key) {
            return None;
        }
        if columns.is_empty() || !key.iter().all(|position| columns.contains(position)) {
            return None;
        }
        let column = |(position, column): (usize, &crate::catalog::Column)| {
            let is_field = columns.contains(&position);
            // NULL where there must be a value is for the long way to complain about.
            let is_possible = is_field || column.dropped || !column.not_null;
            is_possible.then(|| Column {
                is_field,
                is_key: key.contains(&position),
                not_null: column.not_null,
                data_type: column.data_type,
                kind: Kind::of(column.data_type),
                parts: Vec::new(),
            })
        };
        let mut columns_of_rows = table.columns.iter().enumerate().map(column).collect::<Option<Vec<_>>>()?;
        let mut spans = 0;
        let indexes = table.indexes.iter().enumerate().map(|(number, index)| {
            has_keys_of_fields(index).then_some(())?;
            let first = spans;
            for part in &index.columns {
                let part_of = columns_of_rows.get_mut(usize::from(part.column.0))?;
                let (descending, nulls_first) = (part.descending, part.nulls_first);
                part_of.parts.push(Part { index: number, span: spans, descending, nulls_first });
                spans += 1;
            }
            let key = key::prefix(table.storage, index.id, PartitionId(0)).to_vec();
            let (unique, placing, tablet) = (index.unique, Placing::of(index), TabletId::default());
            Some(Entries { unique, placing, spans: first..spans, key, tablet, insert: false })
        });
        let indexes = indexes.collect::<Option<_>>()?;
        let prefix = key::prefix(table.storage, IndexId::PRIMARY, PartitionId(0));
        Some(Direct {
            delimiter: options.delimiter,
            null: options.null.as_bytes().to_vec(),
            style,
            version: table.version,
            columns: columns_of_rows,
            fields: columns.len(),
            has_key: table.primary_key.is_some(),
            table: table.clone(),
            keyspace: keyspace.clone(),
            key: prefix.to_vec(),
            row: Vec::new(),
            place: Default::default(),
            indexes,
            parts: Vec::new(),
            spans: vec![0..0; spans],
            padded: String::new(),
        })
    }

    /// Adds the keyspaces of the indexes that have their own. Without them, all rows of such a table take the long way.
    pub fn with_index_keyspaces(mut self, catalog: &Catalog) -> Option<Direct> {
        for (entries, index) in self.indexes.iter_mut().zip(&self.table.indexes) {
            if let Some(id) = index.keyspace {
                entries.placing = Placing::Keyspace(Some(catalog.keyspace(id)?.clone()));
            }
        }
        Some(self)
    }

    /// Puts the row of a line together, which has neither escapes nor quotes; `None` if it must take the long way. `row_id` is
    /// used by tables without a primary key.
    #[inline]
    pub fn read(&mut self, line: &[u8], row_id: i64) -> Option<()> {
        let line = std::str::from_utf8(line).ok()?;
        self.key.truncate(key::PREFIX_BYTES);
        self.row.clear();
        self.parts.clear();
        if !self.has_key {
            key::encode_value(&Value::Int8(row_id), DataType::of(TypeKind::Int8), false, false, &mut self.key);
        }
        for entries in &mut self.indexes {
            entries.insert = entries.unique;
        }
        self.read_fields(line)?;
        if self.key.len() > KEY_BYTES_MAX {
            return None;
        }
        self.place = place(&self.keyspace, self.table.partition_key(&self.key[key::PREFIX_BYTES..]));
        set_bucket(&mut self.key, self.place.0);
        self.indexes.iter_mut().try_for_each(|entries| {
            entries.key.truncate(key::PREFIX_BYTES);
            for span in &self.spans[entries.spans.clone()] {
                entries.key.extend_from_slice(&self.parts[span.clone()]);
            }
            let columns = key::PREFIX_BYTES..entries.key.len();
            if !entries.insert {
                entries.key.extend_from_slice(&self.key[key::PREFIX_BYTES..]);
            }
            let (bucket, tablet) = match &entries.placing {
                Placing::Row => self.place,
                Placing::Columns => place(&self.keyspace, &entries.key[columns]),
                Placing::Keyspace(own) => (PartitionId(0), own.as_ref()?.tablet_of_key(&self.table, &entries.key)?),
            };
            set_bucket(&mut entries.key, bucket);
            entries.tablet = tablet;
            (entries.key.len() <= KEY_BYTES_MAX).then_some(())
        })
    }

    #[inline]
    fn read_fields(&mut self, line: &str) -> Option<()> {
        let Direct { columns, key, row, parts, spans, indexes, style, padded, .. } = self;
        let mut out =
            Out { row: RowEncoder::new(self.version, columns.len(), row), key, parts, spans, indexes, padded };
        let (mut at, mut left) = (0, self.fields);
        for column in columns.iter() {
            if !column.is_field {
                out.null(column);
                continue;
            }
            let rest = line.get(at..)?;
            let length = memchr::memchr(self.delimiter, rest.as_bytes());
            left -= 1;
            // The last field ends the line, and no other does.
            if length.is_none() != (left == 0) {
                return None;
            }
            let length = length.unwrap_or(rest.len());
            let field = rest.get(..length)?;
            at += length + 1;
            if field.as_bytes() == self.null {
                if column.not_null {
                    return None;
                }
                out.null(column);
            } else {
                column.read(field, style, &mut out)?;
            }
        }
        Some(())
    }

    /// The writes of the row read last: the row itself, then its index entries.
    pub fn writes(&self) -> impl Iterator<Item = Made<'_>> {
        let row = Made { tablet: self.place.1, key: &self.key, value: &self.row, insert: true };
        let primary_key = &self.key[key::PREFIX_BYTES..];
        let entries = self.indexes.iter().map(move |entries| Made {
            tablet: entries.tablet,
            key: &entries.key,
            value: if entries.unique { primary_key } else { &[] },
            insert: entries.insert,
        });
        std::iter::once(row).chain(entries)
    }
}

/// The bucket and the tablet of a partition key.
#[inline]
fn place(keyspace: &Keyspace, partition_key: &[u8]) -> (PartitionId, TabletId) {
    let position = keyspace.partitioner().position(partition_key);
    (position.bucket(), keyspace.tablet_at(&position))
}

#[inline]
fn set_bucket(key: &mut [u8], bucket: PartitionId) {
    key[key::PREFIX_BYTES - 2..key::PREFIX_BYTES].copy_from_slice(&bucket.0.to_be_bytes());
}

/// Where the columns of a row go.
struct Out<'a> {
    row: RowEncoder<'a>,
    key: &'a mut Vec<u8>,
    parts: &'a mut Vec<u8>,
    spans: &'a mut Vec<Range<usize>>,
    indexes: &'a mut Vec<Entries>,
    padded: &'a mut String,
}

impl Out<'_> {
    fn null(&mut self, column: &Column) {
        self.row.push_null();
        for part in &column.parts {
            // Entries with NULL are never duplicates.
            self.indexes[part.index].insert = false;
        }
        self.index(column, &Value::Null);
    }

    /// Adds a value to the keys it is part of.
    #[inline]
    fn keys(&mut self, column: &Column, value: &Value) {
        if column.is_key {
            key::encode_value(value, column.data_type, false, false, self.key);
        }
        self.index(column, value);
    }

    #[inline]
    fn index(&mut self, column: &Column, value: &Value) {
        for part in &column.parts {
            let start = self.parts.len();
            key::encode_value(value, column.data_type, part.descending, part.nulls_first, self.parts);
            self.spans[part.span] = start..self.parts.len();
        }
    }
}

impl Column {
    #[inline]
    fn read(&self, field: &str, style: &Style, out: &mut Out<'_>) -> Option<()> {
        match self.kind {
            Kind::Integer { min, max } => {
                let number = plain_integer(field.as_bytes()).filter(|number| (min..=max).contains(number))?;
                out.row.push_integer(number);
                out.keys(self, &Value::Int8(number));
            }
            Kind::Text { bytes_max } => {
                if field.len() > bytes_max {
                    return None;
                }
                out.row.push_text(field);
                if !self.parts.is_empty() {
                    out.index(self, &Value::Text(field.into()));
                }
                if self.is_key {
                    key::encode_text(field, out.key);
                }
            }
            Kind::Padded { length }
                if field.len() <= length && field.is_ascii() && !self.is_key && self.parts.is_empty() =>
            {
                out.padded.clear();
                out.padded.push_str(field);
                while out.padded.len() < length {
                    out.padded.push_str(&SPACES[..SPACES.len().min(length - out.padded.len())]);
                }
                out.row.push_text(out.padded);
            }
            Kind::Padded { .. } | Kind::Other => {
                let value = text::parse_with(field, self.data_type, style).ok()?;
                out.row.push(&value, Some(self.data_type));
                out.keys(self, &value);
            }
        }
        Some(())
    }
}

impl Kind {
    fn of(data_type: DataType) -> Kind {
        let integer = |min, max| Kind::Integer { min, max };
        match data_type.kind {
            _ if data_type.array => Kind::Other,
            TypeKind::Int2 => integer(i16::MIN.into(), i16::MAX.into()),
            TypeKind::Int4 => integer(i32::MIN.into(), i32::MAX.into()),
            TypeKind::Int8 => integer(i64::MIN, i64::MAX),
            // As many bytes as characters are allowed surely fit.
            TypeKind::Text | TypeKind::Varchar => Kind::Text { bytes_max: data_type.length().unwrap_or(usize::MAX) },
            TypeKind::Bpchar => data_type.length().map_or(Kind::Other, |length| Kind::Padded { length }),
            _ => Kind::Other,
        }
    }
}

/// Nothing but digits, and a minus before them.
#[inline]
fn plain_integer(field: &[u8]) -> Option<i64> {
    let (digits, is_negative) = match field {
        [b'-', digits @ ..] => (digits, true),
        digits => (digits, false),
    };
    if digits.is_empty() || digits.len() > PLAIN_DIGITS_MAX {
        return None;
    }
    let mut number = 0;
    for byte in digits {
        let digit = byte.wrapping_sub(b'0');
        if digit > 9 {
            return None;
        }
        number = number * 10 + i64::from(digit);
    }
    Some(if is_negative { -number } else { number })
}
