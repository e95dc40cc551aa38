//! User-defined types, as far as values need them: the labels of enums and the fields of composite types.
//!
//! Code without a catalog, such as a tablet that reports a duplicate key, writes placeholders in place of names and values.
//! [`Types::resolve_error`] replaces them before a client sees the message.

use super::{DataType, Order, TypeKind, described_fields, field_values};
use crate::{
    base::{
        fiber,
        ids::DatabaseId,
        json, row,
        sqlstate::SqlState,
        text::{self, Style},
        value::Value,
    },
    error::{Error, Result},
};
use serde::{Deserialize, Serialize};
use std::{fmt, sync::Arc};

/// Set in the oid of the array type of a user-defined type. Oids that the catalog allocates stay below it.
const ARRAY_OID_BIT: u32 = 1 << 30;

/// The oid of the array type of a user-defined type.
pub fn user_array_oid(oid: u32) -> u32 {
    oid | ARRAY_OID_BIT
}

/// The oid of the element type, if this is the oid of an array of a user-defined type; else the oid itself.
pub fn user_element_oid(oid: u32) -> u32 {
    oid & !ARRAY_OID_BIT
}

/// A type as a column, attribute or argument was declared with it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct DeclaredType {
    /// The type of its values: for a domain, the base type.
    pub data_type: DataType,
    /// The oid of the domain, or of the domain's array type.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub domain: Option<u32>,
}

impl DeclaredType {
    /// Its oid in `pg_type`.
    pub fn oid(&self) -> u32 {
        self.domain.unwrap_or_else(|| self.data_type.oid())
    }

    /// The user-defined type, table or view that it depends on.
    pub fn dependency(&self) -> Option<u32> {
        self.domain.map(user_element_oid).or(self.data_type.kind.user_oid())
    }
}

impl From<DataType> for DeclaredType {
    fn from(data_type: DataType) -> DeclaredType {
        DeclaredType { data_type, domain: None }
    }
}

/// A label of an enum type.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EnumLabel {
    pub oid: u32,
    pub label: String,
    /// What rows and keys hold. It never changes, and sorts as the label does.
    pub key: Vec<u8>,
}

/// A field of a row type.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct RowField {
    pub name: String,
    pub data_type: DataType,
    /// As [`DeclaredType::domain`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub domain: Option<u32>,
    /// A dropped field keeps its place in values.
    #[serde(default)]
    pub dropped: bool,
}

impl RowField {
    /// A field that is not of a domain.
    pub fn new(name: impl Into<String>, data_type: DataType) -> RowField {
        RowField { name: name.into(), data_type, domain: None, dropped: false }
    }

    /// The field of a row constructor at a position, from 0.
    pub fn numbered(position: usize, data_type: DataType) -> RowField {
        let is_unknown = data_type.kind == TypeKind::Unknown;
        let data_type = if is_unknown { DataType { kind: TypeKind::Text, ..data_type } } else { data_type };
        RowField::new(format!("f{}", position + 1), data_type)
    }

    /// Its declared type.
    pub fn declared(&self) -> DeclaredType {
        DeclaredType { data_type: self.data_type, domain: self.domain }
    }

    /// Whether a row of these fields prints and compares the same without knowing them.
    pub fn are_implied(fields: &[RowField]) -> bool {
        fields.iter().enumerate().all(|(position, field)| {
            let kind = field.data_type.kind;
            let is_natural = (TypeKind::Bool..=TypeKind::Uuid).contains(&kind) || kind == TypeKind::Oid;
            is_natural
                && Order::of(field.data_type) == Order::Natural
                && *field == RowField::numbered(position, field.data_type)
        })
    }
}

/// What a catalog knows of user-defined types.
pub trait TypeCatalog: Send + Sync {
    /// The name of a type, with its schema unless that is `public`, and quoted where SQL needs it.
    fn type_name(&self, oid: u32) -> Option<String>;

    /// The labels of an enum, in order.
    fn labels(&self, oid: u32) -> Option<&[EnumLabel]>;

    /// The fields of a composite type, table or view.
    fn composite_fields(&self, oid: u32) -> Option<Arc<[RowField]>>;

    /// The database that a user-defined type belongs to.
    fn database_of_type(&self, oid: u32) -> Option<DatabaseId>;

    /// The type of the values of any type.
    fn base_type(&self, oid: u32) -> Option<DataType>;
}

/// The user-defined types that a session sees. The default has none.
#[derive(Clone, Default)]
pub struct Types {
    catalog: Option<Arc<dyn TypeCatalog>>,
    /// If there is one, placeholders of the types of other databases stay as they are.
    database: Option<DatabaseId>,
}

impl fmt::Debug for Types {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Types")
    }
}

const TYPE_PLACEHOLDER: &str = "<type:";
const VALUE_PLACEHOLDER: &str = "<value:";
/// A longer value is left out of a message.
const PLACEHOLDER_BYTES_MAX: usize = 1 << 10;

pub(super) fn type_placeholder(oid: u32) -> String {
    format!("{TYPE_PLACEHOLDER}{oid}>")
}

/// Adds the placeholder of a value of an enum or composite type, which holds the value in its stored form.
pub(crate) fn write_placeholder(value: &Value, data_type: DataType, out: &mut Vec<u8>) {
    let stored = row::encode(0, std::slice::from_ref(value), &[data_type]);
    if stored.len() > PLACEHOLDER_BYTES_MAX {
        return out.extend_from_slice(b"(...)");
    }
    let digits: String = stored.iter().map(|byte| format!("{byte:02x}")).collect();
    out.extend(format!("{VALUE_PLACEHOLDER}{}:{digits}>", data_type.kind.oid()).bytes());
}

impl Types {
    /// The types of a catalog.
    pub fn new(catalog: Arc<dyn TypeCatalog>) -> Types {
        Types { catalog: Some(catalog), database: None }
    }

    /// The same for a session, whose own texts can look like placeholders.
    pub fn within(self, database: DatabaseId) -> Types {
        Types { database: Some(database), ..self }
    }

    /// Whether there is no catalog behind it.
    pub fn is_empty(&self) -> bool {
        self.catalog.is_none()
    }

    /// The name of a type, for a client.
    pub fn name(&self, data_type: DataType) -> String {
        self.resolve(&data_type.to_string())
    }

    /// The labels of an enum type, or of the elements of an array of it.
    pub fn labels(&self, data_type: DataType) -> Result<&[EnumLabel]> {
        let labels = self.catalog.as_ref().and_then(|catalog| catalog.labels(data_type.kind.oid()));
        labels.ok_or_else(|| missing(data_type))
    }

    /// Adds the label of an enum value.
    pub(crate) fn write_label(&self, data_type: DataType, key: &[u8], out: &mut Vec<u8>) {
        let labels = self.labels(data_type).unwrap_or_default();
        match labels.binary_search_by(|label| label.key.as_slice().cmp(key)) {
            Ok(found) => out.extend_from_slice(labels[found].label.as_bytes()),
            Err(_) => write_placeholder(&Value::bytea(key), data_type, out),
        }
    }

    /// The fields of a row type, or of the elements of an array of it, dropped ones included.
    pub fn fields(&self, data_type: DataType) -> Option<Arc<[RowField]>> {
        match data_type.kind {
            TypeKind::Composite(oid) => self.catalog.as_ref()?.composite_fields(oid),
            _ => data_type.shape(),
        }
    }

    /// The fields of a row value that are not dropped, each with its value.
    pub fn row(&self, data_type: DataType, values: &[Value]) -> Vec<(RowField, Value)> {
        if let Some(fields) = described_fields(values) {
            return fields.into_iter().zip(field_values(values).iter().cloned()).collect();
        }
        let fits = |fields: &Arc<[RowField]>| data_type.kind != TypeKind::Record || fields.len() == values.len();
        let Some(fields) = self.fields(data_type).filter(fits) else {
            let natural = |(at, value): (usize, &Value)| (RowField::numbered(at, value.natural_type()), value.clone());
            return values.iter().enumerate().map(natural).collect();
        };
        let values = values.iter().cloned().chain(std::iter::repeat(Value::Null));
        fields.iter().cloned().zip(values).filter(|(field, _)| !field.dropped).collect()
    }

    /// A row value from the value of each field that is not dropped.
    pub fn build_row(&self, data_type: DataType, mut value: impl FnMut(&RowField) -> Result<Value>) -> Result<Value> {
        let fields = self.fields(data_type).ok_or_else(|| missing(data_type))?;
        let values =
            fields.iter().map(|field| if field.dropped { Ok(Value::Null) } else { fiber::recurse(|| value(field)) });
        Value::record(&values.collect::<Result<Vec<_>>>()?)
    }

    /// Whether an oid that a client sent names this type, or a domain over it.
    pub(crate) fn is_oid_of(&self, oid: u32, data_type: DataType) -> bool {
        let base = || self.catalog.as_ref()?.base_type(oid);
        oid == data_type.oid() || base().is_some_and(|base| base.oid() == data_type.oid())
    }

    /// The error with names and values in place of their placeholders.
    pub fn resolve_error(&self, error: Error) -> Error {
        error.map_texts(|text| {
            (text.contains(TYPE_PLACEHOLDER) || text.contains(VALUE_PLACEHOLDER)).then(|| self.resolve(text))
        })
    }

    /// A value as text, in the default style.
    pub fn text_of(&self, value: &Value, data_type: DataType) -> String {
        let mut text = Vec::new();
        text::write_with(value, data_type, &Style { types: self.clone(), ..Style::default() }, &mut text);
        String::from_utf8_lossy(&text).into_owned()
    }

    /// The text with names and values in place of their placeholders.
    pub fn resolve(&self, text: &str) -> String {
        self.substitute(text, |meaning| meaning)
    }

    /// The same where the placeholders are within the strings of a JSON text.
    pub fn resolve_json(&self, json: &str) -> String {
        self.substitute(json, |meaning| {
            let mut string = String::new();
            json::write_string(&meaning, &mut string);
            string[1..string.len() - 1].to_owned()
        })
    }

    fn substitute(&self, text: &str, escape: fn(String) -> String) -> String {
        let mut resolved = String::with_capacity(text.len());
        for (position, part) in text.split('<').enumerate() {
            let found = part.split_once('>').filter(|_| position > 0);
            match found.and_then(|(inside, rest)| Some((escape(self.meaning(inside)?), rest))) {
                Some((meaning, rest)) => resolved.extend([meaning.as_str(), rest]),
                None => resolved.extend([if position > 0 { "<" } else { "" }, part]),
            }
        }
        resolved
    }

    fn meaning(&self, placeholder: &str) -> Option<String> {
        let catalog = self.catalog.as_ref()?;
        let visible = |oid: &str| {
            let oid = oid.parse().ok()?;
            let owner = catalog.database_of_type(oid)?;
            self.database.is_none_or(|database| database == owner).then_some(oid)
        };
        if let Some(oid) = placeholder.strip_prefix(&TYPE_PLACEHOLDER[1..]) {
            return catalog.type_name(visible(oid)?);
        }
        let (oid, digits) = placeholder.strip_prefix(&VALUE_PLACEHOLDER[1..])?.split_once(':')?;
        let data_type = catalog.base_type(visible(oid)?).filter(|found| found.kind.user_oid().is_some())?;
        let value = row::RowReader::new(&text::parse_hexadecimal(digits).ok()?).ok()?.get(0, data_type).ok()??;
        Some(self.text_of(&value, data_type))
    }
}

fn missing(data_type: DataType) -> Error {
    match data_type.kind.user_oid() {
        Some(oid) => Error::new(SqlState::UNDEFINED_OBJECT, format!("type with OID {oid} does not exist")),
        None => Error::new(SqlState::WRONG_OBJECT_TYPE, "record type has not been registered"),
    }
}
