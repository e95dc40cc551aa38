//! Pages of a table's rows, as the library, the HTTP API and the driver ask for them.

use super::{text, value::Value};

/// Which rows a page lists. They come in the order of the primary key.
#[derive(Clone, Debug)]
pub struct RowScan {
    #[doc(hidden)]
    pub prefix: Vec<Option<String>>,
    /// The least and the greatest value of the key column after the prefix.
    #[doc(hidden)]
    pub bounds: [Option<String>; 2],
    #[doc(hidden)]
    pub after: Option<Vec<u8>>,
    #[doc(hidden)]
    pub limit: usize,
    #[doc(hidden)]
    pub offset: usize,
}

impl RowScan {
    /// The first rows of a table: 1 to 10,000.
    pub fn first(limit: usize) -> RowScan {
        RowScan { prefix: Vec::new(), bounds: [None, None], after: None, limit, offset: 0 }
    }

    /// Only the rows whose primary key begins with these values.
    pub fn with_prefix(self, prefix: &[Value]) -> RowScan {
        RowScan { prefix: prefix.iter().map(literal).collect(), ..self }
    }

    /// Only those whose next key column lies between two values, which are both included. NULL leaves that end open.
    pub fn between(self, from: impl Into<Value>, to: impl Into<Value>) -> RowScan {
        RowScan { bounds: [literal(&from.into()), literal(&to.into())], ..self }
    }

    /// The page that begins at a cursor.
    #[doc(hidden)]
    pub fn continued(&self, cursor: Vec<u8>) -> RowScan {
        RowScan { after: Some(cursor), offset: 0, ..self.clone() }
    }
}

/// Rows in the order of their primary key.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct RowPage<R> {
    /// Fewer than the limit once they have 8 MiB.
    pub rows: Vec<R>,
    /// The scan of the next page; `None` if no row follows.
    pub next: Option<RowScan>,
}

impl<R> RowPage<R> {
    #[doc(hidden)]
    pub fn new(rows: Vec<R>, next: Option<RowScan>) -> RowPage<R> {
        RowPage { rows, next }
    }
}

/// The text of a value, which the node reads as the type of its column. `None` for NULL.
pub fn literal(value: &Value) -> Option<String> {
    (!value.is_null()).then(|| text::to_text(value, value.natural_type()))
}
