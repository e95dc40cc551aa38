//! Settings with units, as PostgreSQL reads and shows them.

/// Milliseconds.
pub fn duration_millis(value: &str) -> Option<u64> {
    let value = value.trim();
    let digits = value.find(|character: char| !character.is_ascii_digit() && character != '.').unwrap_or(value.len());
    let number: f64 = value[..digits].parse().ok()?;
    let unit = match value[digits..].trim() {
        "us" => 0.001,
        "" | "ms" => 1.0,
        "s" => 1000.0,
        "min" => 60_000.0,
        "h" => 3_600_000.0,
        "d" => 86_400_000.0,
        _ => return None,
    };
    let millis = (number * unit).round_ties_even();
    (millis <= f64::from(i32::MAX)).then_some(millis as u64)
}

/// A time in whole `unit`s; a bare number counts these.
pub fn time_in(unit: &str, value: &str) -> Option<u64> {
    let is_bare = value.trim_end().ends_with(|last: char| last.is_ascii_digit());
    let millis = duration_millis(&format!("{value}{}", if is_bare { unit } else { "" }))?;
    Some((millis as f64 / duration_millis(&format!("1{unit}"))? as f64).round_ties_even() as u64)
}

/// With the largest unit that is exact.
pub(super) fn shown_duration(millis: u64) -> String {
    let units = [(86_400_000, "d"), (3_600_000, "h"), (60_000, "min"), (1000, "s"), (1, "ms")];
    match units.iter().find(|(unit, _)| millis != 0 && millis.is_multiple_of(*unit)) {
        Some((unit, name)) => format!("{}{name}", millis / unit),
        None => "0".into(),
    }
}

/// What may follow the number of a size.
pub(super) const SIZE_UNITS: &str = "Valid units for this parameter are \"B\", \"kB\", \"MB\", \"GB\", and \"TB\".";

/// Kibibytes; a number without a unit is one of these.
pub fn size_kib(value: &str) -> Option<i64> {
    let value = value.trim();
    let end = value.find(|character: char| !character.is_ascii_digit() && character != '-').unwrap_or(value.len());
    let number: i64 = value[..end].parse().ok()?;
    let unit = match value[end..].trim() {
        "B" => return Some(number.div_euclid(1024)),
        "" | "kB" => 1,
        "MB" => 1 << 10,
        "GB" => 1 << 20,
        "TB" => 1 << 30,
        _ => return None,
    };
    number.checked_mul(unit)
}

/// With the largest unit that is exact.
pub(super) fn shown_size(kib: i64) -> String {
    let units = [(1 << 30, "TB"), (1 << 20, "GB"), (1 << 10, "MB"), (1, "kB")];
    match units.iter().find(|(unit, _)| kib > 0 && kib % unit == 0) {
        Some((unit, name)) => format!("{}{name}", kib / unit),
        None => kib.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_are_read_and_shown_as_postgresql_does() {
        for (text, kib, shown) in [
            ("64", 64, "64kB"),
            ("4096", 4096, "4MB"),
            (" 1 GB ", 1 << 20, "1GB"),
            ("1025MB", 1025 << 10, "1025MB"),
            ("2TB", 2 << 30, "2TB"),
            ("8192B", 8, "8kB"),
            ("-1", -1, "-1"),
            ("0", 0, "0"),
        ] {
            assert_eq!(size_kib(text), Some(kib), "{text}");
            assert_eq!(shown_size(kib), shown);
        }
        for text in ["", "MB", "1mb", "1.5GB", "9223372036854775807TB", "--1"] {
            assert_eq!(size_kib(text), None, "{text}");
        }
    }
}
