//! Numbers that are written with underscores, or as `0x1F`, `0o17` or `0b11`.

/// The radix that the start of a number names.
pub fn radix_of(text: &[u8]) -> Option<u32> {
    match text {
        [b'0', b'x' | b'X', ..] => Some(16),
        [b'0', b'o' | b'O', ..] => Some(8),
        [b'0', b'b' | b'B', ..] => Some(2),
        _ => None,
    }
}

/// The same number in plain decimal notation. `None` if it has neither form, or has it wrongly.
pub fn to_decimal(text: &str) -> Option<String> {
    let unsigned = text.strip_prefix(['-', '+']).unwrap_or(text);
    let (sign, bytes) = (&text[..text.len() - unsigned.len()], unsigned.as_bytes());
    let radix = radix_of(bytes);
    let is_digit = |at: usize| bytes.get(at).is_some_and(|byte| char::from(*byte).is_digit(radix.unwrap_or(10)));
    let follows_digit = |at: usize| at > 0 && is_digit(at - 1) || at == 2 && radix.is_some();
    let mut underscores = memchr::memchr_iter(b'_', bytes).peekable();
    if radix.is_none() && underscores.peek().is_none() || !underscores.all(|at| follows_digit(at) && is_digit(at + 1)) {
        return None;
    }
    let plain = unsigned.replace('_', "");
    match radix {
        Some(_) if plain[2..].starts_with('+') => None,
        Some(radix) => Some(format!("{sign}{}", u128::from_str_radix(&plain[2..], radix).ok()?)),
        None => Some(format!("{sign}{plain}")),
    }
}
