//! Expressions and queries that the catalog stores.
//!
//! The text stays as it was written. Beside it lies what each of its names meant at that time, by OID and column id. The binder
//! resolves the text through this record alone, so no rename, search path or newer object changes its meaning.

use super::address::{Address, Dependency, DependencyKind};
use crate::base::ids::ColumnId;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// A stored expression or query. Cheap to clone.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "Encoded", into = "Encoded")]
pub struct StoredSql(Arc<(String, Meanings)>);

/// A text without names is a plain string, which is how defaults were stored before there were names.
#[derive(Serialize, Deserialize)]
#[serde(untagged)]
enum Encoded {
    Plain(String),
    Resolved { text: String, meanings: Box<Meanings> },
}

/// What the names and literals of a stored text mean.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Meanings {
    /// The columns that an expression reads of its own table's row.
    pub row: Vec<(ColumnId, String)>,
    pub relations: Vec<NamedObject>,
    pub types: Vec<NamedObject>,
    /// Those of users.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub collations: Vec<NamedObject>,
    /// One entry for each overload that is called.
    pub routines: Vec<NamedObject>,
    /// All columns that each relation in a FROM clause and each row type had, by its OID. `*` and NATURAL mean these.
    pub columns: Vec<(u32, Vec<(ColumnId, String)>)>,
    /// The relations whose whole rows it reads with the columns that they have now.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub whole_rows: Vec<u32>,
    pub literals: Vec<StoredLiteral>,
    /// The objects and columns that cannot be dropped without it.
    pub uses: Vec<Address>,
    /// The name that qualifies the parameters in the body of a routine, if the routine was renamed since.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub routine_name: Option<String>,
    /// The record of a view or expression is known to have all fields and labels.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_complete: bool,
    /// Functions such as `strpos` ignore the case of its `citext` arguments. Needs the feature `corrected_results`.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub has_citext_calls: bool,
}

impl Meanings {
    /// The recorded columns of a relation or row type.
    pub fn columns_of(&self, oid: u32) -> Option<&[(ColumnId, String)]> {
        self.columns.iter().find(|(it, _)| *it == oid).map(|(_, columns)| columns.as_slice())
    }
}

/// A name as it was written, and the object that it meant.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NamedObject {
    pub schema: Option<String>,
    pub name: String,
    pub oid: u32,
}

/// A literal whose text alone does not say what it means.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredLiteral {
    pub written: String,
    pub type_oid: u32,
    /// A text that every session reads alike. For an enum it is the id of the label, which survives a rename.
    pub meaning: String,
}

impl StoredSql {
    /// A text with the meanings that binding it has found.
    pub fn new(text: &str, meanings: Meanings) -> StoredSql {
        StoredSql(Arc::new((text.to_owned(), meanings)))
    }

    /// The default of a SERIAL or identity column.
    pub fn nextval(sequence: u32) -> StoredSql {
        let meanings = Meanings { uses: vec![Address::of(sequence)], ..Meanings::default() };
        StoredSql::new(&format!("nextval('{sequence}'::regclass)"), meanings)
    }

    /// The text as it was written. Its names may be out of date; `sql::deparse` has the text to show.
    pub fn text(&self) -> &str {
        &self.0.0
    }

    /// What its names mean.
    pub fn meanings(&self) -> &Meanings {
        &self.0.1
    }

    /// Whether the text is all there is to store.
    pub fn is_plain(&self) -> bool {
        *self.meanings() == Meanings::default()
    }

    /// The columns that it reads of its own table's row.
    pub fn row_columns(&self) -> impl Iterator<Item = ColumnId> + '_ {
        self.meanings().row.iter().map(|(column, _)| *column)
    }

    /// The other objects that it needs.
    pub fn dependencies(&self) -> impl Iterator<Item = Dependency> + '_ {
        self.meanings().uses.iter().map(|&on| Dependency { on, kind: DependencyKind::Normal })
    }

    /// The same expression over the row of another table.
    pub fn with_row_columns(&self, moved: impl Fn(ColumnId) -> ColumnId) -> StoredSql {
        let mut meanings = self.meanings().clone();
        meanings.row.iter_mut().for_each(|(column, _)| *column = moved(*column));
        StoredSql::new(self.text(), meanings)
    }
}

impl From<&str> for StoredSql {
    fn from(text: &str) -> StoredSql {
        StoredSql::new(text, Meanings::default())
    }
}

impl From<Encoded> for StoredSql {
    fn from(encoded: Encoded) -> StoredSql {
        StoredSql(Arc::new(match encoded {
            Encoded::Plain(text) => (text, Meanings::default()),
            Encoded::Resolved { text, meanings } => (text, *meanings),
        }))
    }
}

impl From<StoredSql> for Encoded {
    fn from(stored: StoredSql) -> Encoded {
        match stored.is_plain() {
            true => Encoded::Plain(stored.text().to_owned()),
            false => {
                Encoded::Resolved { text: stored.text().to_owned(), meanings: Box::new(stored.meanings().clone()) }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_text_without_names_is_encoded_as_an_old_default() {
        let old = rmp_serde::to_vec_named(&Some("now()")).unwrap();
        assert_eq!(rmp_serde::to_vec_named(&Some(StoredSql::from("now()"))).unwrap(), old);
        assert_eq!(rmp_serde::from_slice::<Option<StoredSql>>(&old).unwrap(), Some(StoredSql::from("now()")));
    }

    #[test]
    fn a_text_with_names_round_trips_and_is_no_string_to_an_older_build() {
        let bytes = rmp_serde::to_vec_named(&StoredSql::nextval(20_000)).unwrap();
        assert_eq!(rmp_serde::from_slice::<StoredSql>(&bytes).unwrap(), StoredSql::nextval(20_000));
        assert!(rmp_serde::from_slice::<String>(&bytes).is_err());
    }
}
