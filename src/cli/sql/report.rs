//! The text of an error or notice from the node, with the place in the statement that it points at.

use crate::{
    Error,
    cli::table::{printable, printable_lines},
};
use unicode_width::UnicodeWidthStr;

/// Characters of a long line that are shown on each side of the position.
const EXCERPT_CHARS: usize = 60;

/// `statement` is what the error's position refers to; it is empty if the user did not write it.
pub fn render(severity: &str, error: &Error, statement: &str) -> String {
    let code = if severity == "ERROR" { format!(" (SQLSTATE {})", error.state()) } else { String::new() };
    let mut text = format!("{}: {}{code}\n", printable(severity), printable_lines(error.message()));
    text.extend(error.position().and_then(|position| excerpt(statement, position as usize)));
    for (label, line) in [("DETAIL", error.detail()), ("HINT", error.hint()), ("CONTEXT", error.context())] {
        text.extend(line.map(|line| format!("{label}: {}\n", printable_lines(line))));
    }
    text
}

/// The line that has the character at `position` (from 1), and a caret below it.
fn excerpt(statement: &str, position: usize) -> Option<String> {
    let offsets = statement.char_indices().map(|(offset, _)| offset).chain([statement.len()]);
    let offset = offsets.filter(|_| !statement.is_empty()).nth(position.checked_sub(1)?)?;
    let (before, after) = statement.split_at(offset);
    let number = before.matches('\n').count() + 1;
    let before = before.rsplit('\n').next()?;
    let after = after.lines().next().unwrap_or_default();
    let start = before.char_indices().rev().nth(EXCERPT_CHARS).map_or(0, |(offset, _)| offset);
    let end = after.char_indices().nth(EXCERPT_CHARS).map_or(after.len(), |(offset, _)| offset);
    let dots = |is_cut: bool| if is_cut { "..." } else { "" };
    let shown = |part: &str| printable(&part.replace('\t', " "));
    let lead = format!("LINE {number}: {}{}", dots(start > 0), shown(&before[start..]));
    Some(format!("{lead}{}{}\n{}^\n", shown(&after[..end]), dots(end < after.len()), " ".repeat(lead.width())))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_caret_is_under_the_position() {
        assert_eq!(excerpt("SELECT\n'日', x\nFROM t", 13).unwrap(), "LINE 2: '日', x\n              ^\n");
        assert_eq!(excerpt("a", 2).unwrap(), "LINE 1: a\n         ^\n");
        assert_eq!((excerpt("a", 0), excerpt("a", 3), excerpt("", 1)), (None, None, None));
        assert!(excerpt(&"é".repeat(1000), 500).unwrap().chars().count() < 4 * EXCERPT_CHARS);
    }
}
