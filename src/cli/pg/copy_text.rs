//! The text format of COPY, as a server writes it.

/// What follows a backslash, and the character that it stands for.
const ESCAPES: [(u8, u8); 7] =
    [(b'\\', b'\\'), (b'n', b'\n'), (b'r', b'\r'), (b't', b'\t'), (b'b', 8), (b'v', 11), (b'f', 12)];

/// Appends one line; `None` is NULL.
pub fn write_row(values: &[Option<impl AsRef<str>>], data: &mut Vec<u8>) {
    for (position, value) in values.iter().enumerate() {
        data.extend((position > 0).then_some(b'\t'));
        let Some(value) = value else {
            data.extend_from_slice(b"\\N");
            continue;
        };
        for byte in value.as_ref().bytes() {
            match ESCAPES.iter().find(|(_, meaning)| *meaning == byte) {
                Some((letter, _)) => data.extend([b'\\', *letter]),
                None => data.push(byte),
            }
        }
    }
    data.push(b'\n');
}

/// The value that a line starts with, and its length there. `None` if it has a backslash that no server writes.
pub fn read_field(line: &str, delimiter: char) -> Option<(Option<String>, usize)> {
    let ends = [delimiter, '\n', '\r'];
    if line.strip_prefix("\\N").is_some_and(|rest| rest.is_empty() || rest.starts_with(ends)) {
        return Some((None, 2));
    }
    let (mut text, mut characters) = (String::new(), line.char_indices());
    while let Some((at, character)) = characters.next() {
        text.push(match character {
            '\\' => characters.next().and_then(|(_, next)| meaning(next).or((next == delimiter).then_some(next)))?,
            _ if ends.contains(&character) => return Some((Some(text), at)),
            _ => character,
        });
    }
    Some((Some(text), line.len()))
}

/// Whether each backslash of a text starts an escape or NULL.
pub fn has_only_escapes(text: &str) -> bool {
    let is_escape = |rest: &str| rest.starts_with(|next: char| next == 'N' || meaning(next).is_some());
    text.split("\\\\").all(|part| part.split('\\').skip(1).all(is_escape))
}

fn meaning(letter: char) -> Option<char> {
    ESCAPES.iter().find(|(known, _)| char::from(*known) == letter).map(|(_, meaning)| char::from(*meaning))
}
