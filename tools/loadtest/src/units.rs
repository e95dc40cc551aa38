//! Numbers with units on the command line, and dates in reports.

/// A number with an optional `k`, `M` or `G`, which are powers of 1000.
fn scaled(text: &str) -> Option<f64> {
    let text = text.replace('_', "");
    let suffixes = [('k', 3), ('K', 3), ('M', 6), ('G', 9)];
    // An exponent is exact where a product is not: 1.1 * 1000 is no whole number.
    let expanded = suffixes.iter().find_map(|(suffix, power)| Some(format!("{}e{power}", text.strip_suffix(*suffix)?)));
    expanded.unwrap_or(text).parse().ok()
}

pub fn count(text: &str) -> Result<u64, String> {
    let whole = || scaled(text).filter(|value| value.fract() == 0.0 && (0.0..9e15).contains(value));
    let count = text.parse().ok().or_else(|| whole().map(|value| value as u64));
    count.ok_or_else(|| "give a whole number, as 5000, 50k or 1.5M".into())
}

pub fn positive_count(text: &str) -> Result<u64, String> {
    count(text).and_then(|count| if count > 0 { Ok(count) } else { Err("give 1 or more".into()) })
}

pub fn rate(text: &str) -> Result<f64, String> {
    check_list_item(text)?;
    let value = scaled(text.trim_end_matches("/s")).ok_or("give requests per second, as 5000 or 5k")?;
    if (0.001..=1e8).contains(&value) { Ok(value) } else { Err("give between 0.001 and 100000000 a second".into()) }
}

pub fn clients(text: &str) -> Result<usize, String> {
    check_list_item(text)?;
    let clients = count(text).ok().filter(|clients| (1..=10_000).contains(clients));
    clients.map(|clients| clients as usize).ok_or_else(|| "give from 1 to 10000 clients".into())
}

/// Catches the tail of `10,000`.
fn check_list_item(text: &str) -> Result<(), String> {
    match text.as_bytes() {
        [b'0', b'0'..=b'9', b'0'..=b'9'] => Err("a comma separates the steps of a sweep: write 10000 or 10k".into()),
        _ => Ok(()),
    }
}

/// A number of seconds, or numbers with units such as `1m30s`.
pub fn seconds(text: &str) -> Result<f64, String> {
    let value = text.trim_end_matches('s').parse().ok().or_else(|| with_units(text));
    let value = value.ok_or("give seconds or a time with a unit, as 30, 500ms, 5m or 1h30m")?;
    if (0.0..=1e7).contains(&value) { Ok(value) } else { Err("give between 0 and 10000000 seconds".into()) }
}

/// In milliseconds. The unit is required, because durations default to seconds and reports are in milliseconds.
pub fn latency(text: &str) -> Result<f64, String> {
    let seconds = with_units(text).filter(|seconds| (1e-6..=600.0).contains(seconds));
    seconds
        .map(|seconds| (seconds * 1e9).round() / 1e6)
        .ok_or_else(|| "give a latency with its unit, as 10ms or 500us".into())
}

fn with_units(mut text: &str) -> Option<f64> {
    let is_numeric = |it: char| it.is_ascii_digit() || it == '.';
    let mut sum = None;
    while !text.is_empty() {
        let (number, rest) = text.split_at(text.find(|it| !is_numeric(it))?);
        let (unit, rest) = rest.split_at(rest.find(is_numeric).unwrap_or(rest.len()));
        let unit = match unit.trim() {
            "us" | "µs" => 1e-6,
            "ms" => 1e-3,
            "s" => 1.0,
            "m" | "min" => 60.0,
            "h" => 3600.0,
            "d" => 86_400.0,
            _ => return None,
        };
        *sum.get_or_insert(0.0) += number.parse::<f64>().ok()? * unit;
        text = rest;
    }
    sum
}

/// Seconds since 1970 in the format of RFC 3339.
pub fn date(unix_s: f64) -> String {
    let (mut day, second) = (unix_s as u32 / 86_400, unix_s as u32 % 86_400);
    let (mut year, mut month) = (1970, 1);
    loop {
        let days = match month {
            2 => 28 + u32::from(year % 4 == 0 && (year % 100 != 0 || year % 400 == 0)),
            4 | 6 | 9 | 11 => 30,
            _ => 31,
        };
        let Some(rest) = day.checked_sub(days) else { break };
        (day, year, month) = (rest, year + month / 12, month % 12 + 1);
    }
    format!("{year}-{month:02}-{:02}T{:02}:{:02}:{:02}Z", day + 1, second / 3600, second / 60 % 60, second % 60)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn units_are_applied_and_ambiguous_ones_refused() {
        assert_eq!(["7", "1.1k", "1M", "1_000"].map(count), [7, 1100, 1_000_000, 1000].map(Ok));
        assert!(["", "1.5", "-1", "1m", "1,000", "inf", "1e30"].iter().all(|text| count(text).is_err()));
        assert_eq!(["1e6", "2s", "500ms", "5m", "1h30m"].map(seconds), [1e6, 2.0, 0.5, 300.0, 5400.0].map(Ok));
        assert!(["", "m", "1m30", "-1", "nan", "5M"].iter().all(|text| seconds(text).is_err()));
        assert_eq!((latency("500us"), rate("2.5k")), (Ok(0.5), Ok(2500.0)));
        assert!(latency("10").is_err() && rate("050").is_err());
    }

    #[test]
    fn dates() {
        assert_eq!([0.0, 1_709_251_199.5].map(date), ["1970-01-01T00:00:00Z", "2024-02-29T23:59:59Z"]);
    }
}
