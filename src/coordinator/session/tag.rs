//! The command tag that ends a statement. It becomes text only where a listener writes it.

use std::{borrow::Cow, fmt};

/// What a statement was, and how many rows it returned or changed: `BEGIN`, `SELECT 3`, `INSERT 0 1`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Tag {
    command: Cow<'static, str>,
    pub rows: Option<u64>,
}

impl Tag {
    /// The tag of a statement that counts no rows.
    pub const fn new(command: &'static str) -> Tag {
        Tag { command: Cow::Borrowed(command), rows: None }
    }

    /// The tag of one that does.
    #[inline]
    pub fn counted(command: &'static str, rows: u64) -> Tag {
        // The protocol has a place for the oid of the new row.
        Tag { command: Cow::Borrowed(if command == "INSERT" { "INSERT 0" } else { command }), rows: Some(rows) }
    }

    /// The words before the count.
    pub fn command(&self) -> &str {
        &self.command
    }

    /// Appends its text.
    #[inline]
    pub fn write(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(self.command.as_bytes());
        match self.rows {
            None => {}
            Some(rows @ 0..10) => out.extend_from_slice(&[b' ', b'0' + rows as u8]),
            Some(rows) => {
                out.push(b' ');
                out.extend_from_slice(itoa::Buffer::new().format(rows).as_bytes());
            }
        }
    }
}

impl From<&str> for Tag {
    fn from(text: &str) -> Tag {
        let counted = text.rsplit_once(' ').and_then(|(command, rows)| Some((command, Some(rows.parse().ok()?))));
        let (command, rows) = counted.unwrap_or((text, None));
        Tag { command: Cow::Owned(command.to_owned()), rows }
    }
}

impl From<String> for Tag {
    fn from(text: String) -> Tag {
        Tag::from(text.as_str())
    }
}

impl fmt::Display for Tag {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.command)?;
        self.rows.map_or(Ok(()), |rows| write!(f, " {rows}"))
    }
}
