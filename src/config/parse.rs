//! From text to values: the file's keys, then each setting. What values are good for a node is asked in `check.rs`.

use super::{
    ClusterNode, Cpus, IoBackend, Machine, NodeAddress, NodeConfig, Origin, Password, Reads, SETTINGS, Value,
    check::{check, check_each},
    invalid,
};
use crate::{
    Result,
    catalog::Preset,
    env::resolver::{literal, look_up},
};
use std::{collections::BTreeMap, net::IpAddr, path::PathBuf, str::FromStr, time::Duration};

/// The text of a file in UTF-8, or in UTF-16 as Windows tools write it.
pub fn decode(name: &str, bytes: &[u8]) -> Result<String> {
    let (encoding, mark) = encoding_rs::Encoding::for_bom(bytes).unwrap_or(match bytes {
        [0, 1..=255, ..] => (encoding_rs::UTF_16BE, 0),
        [1..=255, 0, ..] => (encoding_rs::UTF_16LE, 0),
        _ => (encoding_rs::UTF_8, 0),
    });
    let text = encoding.decode_without_bom_handling_and_without_replacement(&bytes[mark..]);
    let refuse = || invalid(format!("{name} is not valid {}", encoding.name())).with_hint("Save the file as UTF-8.");
    text.map(String::from).ok_or_else(refuse)
}

/// Puts what a TOML file says into `values`; a key that is no setting is an error, with the nearest one as the hint.
pub fn file(name: &str, text: &str, values: &mut BTreeMap<&'static str, Value>) -> Result<()> {
    let table: toml::Table = text.parse().map_err(|cause: toml::de::Error| {
        if let Some((line, character, (what, remedy))) = cause.span().and_then(|span| look_alike(text, span.start)) {
            let message = format!("{name} is not valid TOML: line {line} has {what} (U+{:04X})", u32::from(character));
            return invalid(message).with_detail(cause.message()).with_hint(remedy);
        }
        let message = format!("{name} is not valid TOML: {}", cause.message());
        let line = cause.span().map(|span| text[..span.start.min(text.len())].lines().count().max(1));
        let place = line.map_or(String::new(), |line| format!(" The error is at line {line}."));
        invalid(message).with_hint(format!("Write lines like pg_port = 5433 or data_dir = \"/var/lib/distdb\".{place}"))
    })?;
    for (key, value) in table {
        let Some(setting) = SETTINGS.iter().find(|setting| setting.key == key) else {
            let hint = nearest(&key, str::to_string)
                .map_or_else(|| format!("The settings are {}.", all_keys()), |near| format!("Did you mean {near}?"));
            return Err(invalid(format!("{name}: unknown setting \"{key}\"")).with_hint(hint));
        };
        let origin = Origin::File(name.to_string());
        let text = plain(&key, &value).ok_or_else(|| {
            invalid(format!("{key} in {name}: a {} does not belong here", value.type_str()))
                .with_hint(format!("{}. Write text or a number.", setting.help))
        })?;
        values.insert(setting.key, Value { key: setting.key, text, origin });
    }
    Ok(())
}

/// A character that came with text pasted from a web page, in the line of this offset and outside of strings and comments: the
/// line's number, the character, and its name and remedy.
fn look_alike(text: &str, offset: usize) -> Option<(usize, char, (&'static str, &'static str))> {
    let number = text.get(..offset)?.matches('\n').count();
    let unquoted = text.lines().nth(number)?.split(['"', '\'']).step_by(2).flat_map(str::chars);
    unquoted.take_while(|character| *character != '#').filter(|character| !character.is_ascii()).find_map(|character| {
        let words = match character {
            '\u{a0}' | '\u{2007}' | '\u{202f}' => ("a no-break space", "Replace it with an ordinary space."),
            _ if character.is_whitespace() => ("a typographic space", "Replace it with an ordinary space."),
            '\u{ad}' | '\u{200b}'..='\u{200f}' | '\u{2060}' | '\u{feff}' => {
                ("an invisible character", "Type the line again.")
            }
            '\u{2018}'..='\u{201f}' => ("a typographic quote", "Replace it with a straight quote (\")."),
            _ => return None,
        };
        Some((number + 1, character, words))
    })
}

/// Text, numbers and lists of text as the flags would give them.
fn plain(key: &str, value: &toml::Value) -> Option<String> {
    match value {
        toml::Value::String(text) => Some(text.clone()),
        toml::Value::Integer(number) => Some(number.to_string()),
        toml::Value::Array(items) => {
            let is_item = |item: &toml::Value| item.is_str() || (key == "cpus" && item.is_integer());
            let items: Option<Vec<String>> =
                items.iter().map(|item| if is_item(item) { plain(key, item) } else { None }).collect();
            items.map(|items| items.join(","))
        }
        _ => None,
    }
}

/// The setting that was probably meant, as it would be written.
pub fn nearest(name: &str, written: impl Fn(&str) -> String) -> Option<String> {
    let likeness = |key: &str| strsim::jaro_winkler(&name.to_lowercase(), &written(key).to_lowercase());
    let rated = SETTINGS.iter().map(|setting| (likeness(setting.key), setting.key));
    let (score, key) = rated.max_by(|a, b| a.0.total_cmp(&b.0))?;
    (score > 0.85).then(|| written(key))
}

fn all_keys() -> String {
    SETTINGS.iter().map(|setting| setting.key).collect::<Vec<_>>().join(", ")
}

/// Reads each value, fills in the defaults, and checks the whole.
pub fn validate(values: &BTreeMap<&'static str, Value>, machine: &Machine) -> Result<NodeConfig> {
    let config = read(values, machine)?;
    check(&config, machine, &|key| written(values, key))?;
    Ok(config)
}

/// The same for some settings only, each by itself.
pub fn validate_some(values: &BTreeMap<&'static str, Value>, machine: &Machine, keys: &[&str]) -> Result<NodeConfig> {
    let config = read(values, machine)?;
    check_each(&config, machine, &|key| written(values, key), |key| keys.contains(&key))?;
    Ok(config)
}

/// How whoever set it calls a setting.
fn written(values: &BTreeMap<&'static str, Value>, key: &str) -> String {
    values.get(key).map_or_else(|| key.to_string(), Value::written)
}

fn read(values: &BTreeMap<&'static str, Value>, machine: &Machine) -> Result<NodeConfig> {
    let defaults = NodeConfig::default();
    let port = |key, default| values.get(key).map_or(Ok(default), port);
    let cpus = values.get("cpus").map_or(Ok(Cpus::Auto), cpus)?;
    let cores = values.get("cores").map_or(Ok(cpus.default_cores(machine)), number)?;
    let folder = |key| values.get(key).map(directory).transpose();
    let text = |key| values.get(key).map(|value| value.text.clone());
    let memory_bytes =
        values.get("memory").map_or_else(|| Ok(machine.memory_for(cores)), |value| memory(value, machine))?;
    Ok(NodeConfig {
        node_id: text("node_id").unwrap_or(defaults.node_id),
        host: values.get("host").map_or(Ok(defaults.host), host)?,
        advertise: advertised(values),
        advertised_ip: None,
        zone: text("zone"),
        port: port("port", defaults.port)?,
        pg_port: port("pg_port", defaults.pg_port)?,
        socket_dir: folder("socket_dir")?,
        http_port: port("http_port", defaults.http_port)?,
        listen: values.get("listen").map(listen).transpose()?,
        password: values.get("password_file").filter(|value| !value.text.is_empty()).map(password).transpose()?,
        tls_cert: folder("tls_cert")?,
        tls_key: folder("tls_key")?,
        tls_names: values
            .get("tls_names")
            .into_iter()
            .flat_map(entries)
            .map(|name| without_brackets(name).into())
            .collect(),
        data_dir: folder("data_dir")?.unwrap_or(defaults.data_dir),
        wal_dir: folder("wal_dir")?,
        cores,
        cores_are_explicit: values.contains_key("cores"),
        cpus,
        memory_bytes,
        cache_bytes: values.get("cache_size").map(|value| size_or_share(value, memory_bytes)).transpose()?,
        io_backend: values.get("io_backend").map_or(Ok(defaults.io_backend), io_backend)?,
        defaults: values.get("defaults").map(named_defaults).transpose()?.map(Preset::defaults),
        scalable: values.get("defaults").map(named_defaults).transpose()? == Some(Preset::Scalable),
        replication_factor: values.get("replication_factor").map_or(Ok(defaults.replication_factor), number)?,
        reads: values.get("reads").map_or(Ok(defaults.reads), reads)?,
        max_transfer_rate: values.get("max_transfer_rate").map_or(Ok(defaults.max_transfer_rate), size)?,
        cluster_nodes: values.get("cluster_nodes").map_or(Ok(Vec::new()), cluster_nodes)?,
        join: values.get("join").map_or(Ok(Vec::new()), addresses)?,
        token: values.get("token").map(|value| value.text.trim().to_string()).unwrap_or_default(),
        replace_after: values.get("replace_after").map_or(Ok(defaults.replace_after), duration)?,
        certs_dir: folder("certs_dir")?,
        log: text("log").unwrap_or(defaults.log),
        encode_all: defaults.encode_all,
    })
}

fn directory(value: &Value) -> Result<PathBuf> {
    let expanded = super::expand_home(PathBuf::from(&value.text));
    expanded.map_err(|error| value.refuse(error.message(), error.hint().unwrap_or_default()))
}

/// Replaces a leading `~` by `home`. `~user` is refused, and so is `~` without a home directory.
pub(super) fn expand_home(path: PathBuf, home: Option<PathBuf>) -> Result<PathBuf> {
    if !path.as_os_str().as_encoded_bytes().starts_with(b"~") {
        return Ok(path);
    }
    match (path.strip_prefix("~"), home.filter(|home| home.is_absolute())) {
        (Ok(rest), Some(home)) => Ok(home.join(rest)),
        _ => Err(invalid(format!("cannot expand the ~ in \"{}\"", path.display()))
            .with_hint("Give the full path. For a directory whose name starts with ~, put ./ in front.")),
    }
}

fn cpus(value: &Value) -> Result<Cpus> {
    Cpus::from_str(&value.text).map_err(|error| value.refuse(error.message(), Cpus::HINT))
}

fn port(value: &Value) -> Result<u16> {
    match value.text.trim().parse() {
        Ok(port) if port > 0 => Ok(port),
        _ => Err(value.refuse(format!("\"{}\" is not a port", value.text), "Give a number from 1 to 65535.")),
    }
}

fn host(value: &Value) -> Result<IpAddr> {
    let text = without_brackets(value.text.trim());
    let hint = "Give an address of this machine, such as 127.0.0.1 or localhost.";
    look_up(text).ok_or_else(|| value.refuse(format!("no address found for \"{text}\""), hint))
}

fn listen(value: &Value) -> Result<IpAddr> {
    let text = value.text.trim();
    if without_brackets(text).parse::<IpAddr>().is_err() && text.contains(':') {
        let hint = "Give only an address, such as 0.0.0.0. The ports are --pg-port and --http-port.";
        return Err(value.refuse(format!("\"{text}\" is not an address"), hint));
    }
    host(value)
}

fn password(value: &Value) -> Result<Password> {
    let read = super::access::read_password(&directory(value)?);
    read.map_err(|error| value.refuse(error.message(), error.hint().unwrap_or_default()))
}

fn without_brackets(host: &str) -> &str {
    host.trim_start_matches('[').trim_end_matches(']')
}

/// What `--advertise` says, or else `--host` if that is a name.
fn advertised(values: &BTreeMap<&'static str, Value>) -> Option<String> {
    let text = |key| values.get(key).map(|value| without_brackets(value.text.trim()));
    text("advertise").or(text("host").filter(|host| literal(host).is_none())).map(str::to_owned)
}

fn number<T: FromStr>(value: &Value) -> Result<T> {
    let number = value.text.trim().parse();
    number.map_err(|_| value.refuse(format!("\"{}\" is not a number", value.text), "Write digits only, such as 8."))
}

fn reads(value: &Value) -> Result<Reads> {
    match value.text.trim().to_ascii_lowercase().as_str() {
        "quorum" => Ok(Reads::Quorum),
        "lease" => Ok(Reads::Lease),
        _ => Err(value.refuse(format!("\"{}\" is not a read mode", value.text), "Write quorum or lease.")),
    }
}

fn named_defaults(value: &Value) -> Result<Preset> {
    Preset::named(value.text.trim()).ok_or_else(|| {
        value.refuse(format!("there are no defaults \"{}\"", value.text), "Write scalable, postgres or distdb.")
    })
}

fn io_backend(value: &Value) -> Result<IoBackend> {
    match value.text.trim().to_ascii_lowercase().as_str() {
        "auto" => Ok(IoBackend::Auto),
        "io-uring" | "io_uring" => Ok(IoBackend::IoUring),
        "portable" => Ok(IoBackend::Portable),
        _ => {
            Err(value.refuse(format!("\"{}\" is not an I/O back end", value.text), "Write auto, io-uring or portable."))
        }
    }
}

/// Reads seconds, or whole seconds in other units: `90s`, `5m`, `1h 30m`, `2 days`.
fn duration(value: &Value) -> Result<Duration> {
    let text = value.text.trim();
    let with_units = || {
        let span: jiff::Span = text.to_ascii_lowercase().parse().ok()?;
        let duration = Duration::try_from(span.to_duration(jiff::SpanRelativeTo::days_are_24_hours()).ok()?).ok()?;
        (duration.subsec_nanos() == 0).then_some(duration)
    };
    let hint = "Give whole seconds, or a number with a unit, such as 300, 5m or 1h30m.";
    let duration = text.parse().ok().map(Duration::from_secs).or_else(with_units);
    duration.ok_or_else(|| value.refuse(format!("\"{text}\" is not a duration"), hint))
}

fn memory(value: &Value, machine: &Machine) -> Result<u64> {
    match value.text.trim().parse::<u64>() {
        // Other programs take such a number for megabytes or gigabytes.
        Ok(number @ 1..0x10_0000) => Err(value.refuse(
            format!("{number} has no unit, and {number} bytes are too little"),
            format!("Add a unit, such as {number}{}.", if number < 64 { "GiB" } else { "MiB" }),
        )),
        _ => size_or_share(value, machine.memory_bytes),
    }
}

/// A size, or a percentage of `whole_bytes`.
fn size_or_share(value: &Value, whole_bytes: u64) -> Result<u64> {
    let Some(percent) = value.text.trim().strip_suffix('%') else { return size(value) };
    match percent.trim().parse::<f64>() {
        Ok(percent @ 0.0..=100.0) => Ok((whole_bytes as f64 * percent / 100.0) as u64),
        _ => Err(value.refuse(format!("\"{}\" is not a percentage", value.text), "Give 0% to 100%, such as 25%.")),
    }
}

fn size(value: &Value) -> Result<u64> {
    let hint = "Give a size, such as 512MiB, 4GiB or 536870912.";
    bytes(&value.text).ok_or_else(|| value.refuse(format!("\"{}\" is not a size", value.text), hint))
}

/// Reads `512MiB`, `4 GiB`, `1Gi`, `1.5g`, `500MB` (10^6) or plain bytes.
pub fn bytes(text: &str) -> Option<u64> {
    let text = text.trim();
    let end = text.find(|c: char| !c.is_ascii_digit() && c != '.').unwrap_or(text.len());
    let (number, unit) = (&text[..end], text[end..].trim());
    let factor: u64 = match unit.to_ascii_lowercase().as_str() {
        "" | "b" => 1,
        "k" | "ki" | "kib" => 1 << 10,
        "m" | "mi" | "mib" => 1 << 20,
        "g" | "gi" | "gib" => 1 << 30,
        "t" | "ti" | "tib" => 1 << 40,
        "kb" => 1_000,
        "mb" => 1_000_000,
        "gb" => 1_000_000_000,
        "tb" => 1_000_000_000_000,
        _ => return None,
    };
    match number.parse::<u64>() {
        Ok(number) => number.checked_mul(factor),
        Err(_) => {
            let bytes = number.parse::<f64>().ok()? * factor as f64;
            (bytes.is_finite() && bytes < 9e18).then_some(bytes as u64)
        }
    }
}

fn cluster_nodes(value: &Value) -> Result<Vec<ClusterNode>> {
    let node = |entry: &str| {
        let node = entry.split_once('@');
        let node = node.and_then(|(id, rest)| Some(ClusterNode { node_id: id.to_string(), address: address(rest)? }));
        let hint = "Write node_id@host:port separated by commas, such as node1@10.0.0.1:5000,node2@10.0.0.2:5000.";
        node.ok_or_else(|| value.refuse(format!("\"{entry}\" is not a node"), hint))
    };
    entries(value).map(node).collect()
}

fn addresses(value: &Value) -> Result<Vec<NodeAddress>> {
    let hint = "Write host:port separated by commas, such as 10.0.0.1:5000,10.0.0.2:5000: the --port of each node.";
    let refuse = |entry| value.refuse(format!("\"{entry}\" is not the address of a node"), hint);
    entries(value).map(|entry| address(entry).ok_or_else(|| refuse(entry))).collect()
}

fn entries(value: &Value) -> impl Iterator<Item = &str> {
    value.text.split(',').map(str::trim).filter(|entry| !entry.is_empty())
}

pub fn address(text: &str) -> Option<NodeAddress> {
    let (host, port) = text.rsplit_once(':')?;
    let address = NodeAddress { host: without_brackets(host).to_string(), port: port.parse().ok()? };
    (!address.host.is_empty() && !address.host.contains(['@', '/', ' ']) && address.port > 0).then_some(address)
}
