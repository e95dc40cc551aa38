//! Parses the commands of a replication connection. They have a small grammar of their own, apart from SQL.

use crate::{
    base::{
        limits::IDENTIFIER_BYTES_MAX,
        sqlstate::SqlState,
        text::{self, cut_to_bytes},
        time::Timestamp,
        types::{DataType, TypeKind},
    },
    error::{Error, Result},
    kv::slots::check_plugin,
    sql::settings::schema_names,
};

/// Bounds the work of parsing, which does not yield, and the number of publications.
const COMMAND_BYTES_MAX: usize = 64 << 10;
const OPTIONS_MAX: usize = 32;
const PROTOCOL_VERSION_MAX: u32 = 4;

/// A parsed replication command.
pub enum Command {
    IdentifySystem,
    CreateSlot { name: String, is_temporary: bool, snapshot: SnapshotAction },
    DropSlot { name: String, waits: bool },
    Start { slot: String, after: Timestamp, options: StreamOptions },
}

/// What becomes of the snapshot at a new slot's position.
#[derive(Clone, Copy)]
pub enum SnapshotAction {
    Export,
    Use,
    Nothing,
}

/// The options of `pgoutput` that change what is sent.
pub struct StreamOptions {
    pub publications: Vec<String>,
    pub is_binary: bool,
    pub has_messages: bool,
}

/// `None` if the text is SQL. That includes SHOW.
pub fn parse(text: &str) -> Result<Option<Command>> {
    let mut words = Words(text);
    let first = cut_to_bytes(words.word(), IDENTIFIER_BYTES_MAX).to_ascii_uppercase();
    let rest: fn(&mut Words<'_>) -> Result<Command> = match first.as_str() {
        "IDENTIFY_SYSTEM" => |_| Ok(Command::IdentifySystem),
        "CREATE_REPLICATION_SLOT" => create_slot,
        "DROP_REPLICATION_SLOT" => |words| Ok(Command::DropSlot { name: words.name()?, waits: words.keyword("WAIT") }),
        "START_REPLICATION" => start,
        "ALTER_REPLICATION_SLOT" => {
            return Err(Error::unsupported(&first).with_hint("A slot has no options that can change."));
        }
        "BASE_BACKUP" | "READ_REPLICATION_SLOT" | "TIMELINE_HISTORY" | "UPLOAD_MANIFEST" => {
            return Err(no_physical_replication());
        }
        _ => return Ok(None),
    };
    if text.len() > COMMAND_BYTES_MAX {
        return Err(too_large(format!("{COMMAND_BYTES_MAX} bytes")));
    }
    let command = rest(&mut words)?;
    words.symbol(';');
    if words.0.trim_ascii().is_empty() { Ok(Some(command)) } else { Err(words.expected("the end of the command")) }
}

/// The error for a client that wants PostgreSQL's files or its write-ahead log.
pub fn no_physical_replication() -> Error {
    Error::unsupported("physical replication")
        .with_hint("Connect with replication=database and use a logical slot, or run `distdb backup`.")
}

fn create_slot(words: &mut Words<'_>) -> Result<Command> {
    let (name, is_temporary) = (words.name()?, words.keyword("TEMPORARY"));
    if !words.keyword("LOGICAL") {
        return Err(if words.keyword("PHYSICAL") { no_physical_replication() } else { words.expected("LOGICAL") });
    }
    check_plugin(&words.name()?)?;
    let mut options = if words.symbol('(') { Options::listed(words)? } else { Options::of_keywords(words)? };
    let snapshot = match options.take("snapshot").as_deref() {
        None | Some("export") => SnapshotAction::Export,
        Some("use") => SnapshotAction::Use,
        Some("nothing") => SnapshotAction::Nothing,
        Some(other) => return Err(invalid("snapshot", other, "export, use or nothing")),
    };
    // Every slot survives a failover.
    options.flag("failover")?;
    options.finish("SNAPSHOT and FAILOVER")?;
    Ok(Command::CreateSlot { name, is_temporary, snapshot })
}

fn start(words: &mut Words<'_>) -> Result<Command> {
    let slot = words.keyword("SLOT").then(|| words.name()).transpose()?;
    if !words.keyword("LOGICAL") {
        return Err(no_physical_replication());
    }
    let slot = slot.ok_or_else(|| words.expected("SLOT and its name before LOGICAL"))?;
    let after = words.position()?;
    let options = if words.symbol('(') { Options::listed(words)? } else { Options::default() };
    Ok(Command::Start { slot, after, options: stream_options(options)? })
}

fn stream_options(mut options: Options) -> Result<StreamOptions> {
    let versions = format!("a version from 1 to {PROTOCOL_VERSION_MAX}");
    let version = options.require("proto_version")?;
    let version: u32 = version.parse().map_err(|_| invalid("proto_version", &version, &versions))?;
    if !(1..=PROTOCOL_VERSION_MAX).contains(&version) {
        return Err(Error::unsupported(format!("proto_version {version}")).with_hint(format!("Use {versions}.")));
    }
    let names = options.require("publication_names")?;
    let publications = schema_names(&names).filter(|names| !names.is_empty()).ok_or_else(|| {
        Error::new(SqlState::INVALID_NAME, "invalid publication_names syntax")
            .with_hint("Separate the names by commas.")
    })?;
    // Streaming only permits the server to send a transaction before its commit.
    let version_min = match options.take("streaming") {
        Some(value) if value.eq_ignore_ascii_case("parallel") => 4,
        Some(value) if boolean("streaming", &value)? => 2,
        _ => 1,
    };
    if version < version_min {
        return Err(Error::unsupported(format!("this kind of streaming with proto_version {version}"))
            .with_hint(format!("Use version {version_min} or higher.")));
    }
    let has_messages = options.flag("messages")?;
    // No transaction has an origin, so both values give the same stream.
    let is_origin = |value: &String| value.eq_ignore_ascii_case("any") || value.eq_ignore_ascii_case("none");
    if let Some(value) = options.take("origin").filter(|value| !is_origin(value)) {
        return Err(invalid("origin", &value, "any or none"));
    }
    let is_binary = options.flag("binary")?;
    options.finish("proto_version, publication_names, binary, streaming, messages and origin")?;
    Ok(StreamOptions { publications, is_binary, has_messages })
}

/// The names and values of the options that have not been taken yet.
#[derive(Default)]
struct Options(Vec<(String, String)>);

impl Options {
    /// Reads `name [value], …)`.
    fn listed(words: &mut Words<'_>) -> Result<Options> {
        let mut options = Options::default();
        loop {
            let name = words.name()?;
            let value = match words.quoted('\'')? {
                Some(value) => value,
                None if words.0.starts_with([',', ')']) => "true".into(),
                None => words.name()?,
            };
            options.add(name, value)?;
            if !words.symbol(',') {
                return if words.symbol(')') { Ok(options) } else { Err(words.expected("a closing parenthesis")) };
            }
        }
    }

    /// Reads a slot's options in the syntax before PostgreSQL 15.
    fn of_keywords(words: &mut Words<'_>) -> Result<Options> {
        const KEYWORDS: [(&str, &str, &str); 4] = [
            ("EXPORT_SNAPSHOT", "snapshot", "export"),
            ("NOEXPORT_SNAPSHOT", "snapshot", "nothing"),
            ("USE_SNAPSHOT", "snapshot", "use"),
            ("TWO_PHASE", "two_phase", "true"),
        ];
        let mut options = Options::default();
        while let Some((_, name, value)) = KEYWORDS.into_iter().find(|(keyword, ..)| words.keyword(keyword)) {
            options.add(name.into(), value.into())?;
        }
        Ok(options)
    }

    fn add(&mut self, name: String, value: String) -> Result<()> {
        if self.take(&name).is_some() {
            return Err(Error::new(SqlState::SYNTAX_ERROR, "conflicting or redundant options")
                .with_hint(format!("Give the option \"{name}\" once.")));
        }
        if self.0.len() == OPTIONS_MAX {
            return Err(too_large(format!("{OPTIONS_MAX} options")));
        }
        self.0.push((name, value));
        Ok(())
    }

    fn take(&mut self, name: &str) -> Option<String> {
        let index = self.0.iter().position(|(known, _)| known == name)?;
        Some(self.0.remove(index).1)
    }

    fn require(&mut self, name: &str) -> Result<String> {
        self.take(name).ok_or_else(|| {
            Error::new(SqlState::INVALID_PARAMETER_VALUE, format!("option \"{name}\" missing"))
                .with_hint("Give at least (proto_version '1', publication_names 'NAME').")
        })
    }

    fn flag(&mut self, name: &str) -> Result<bool> {
        self.take(name).map_or(Ok(false), |value| boolean(name, &value))
    }

    /// Refuses the options that are left, except a `two_phase` that is off.
    fn finish(mut self, supported: &str) -> Result<()> {
        let refused = if self.flag("two_phase")? { Some("two_phase") } else { self.0.first().map(|it| it.0.as_str()) };
        let Some(name) = refused else { return Ok(()) };
        Err(Error::unsupported(format!("the option \"{name}\"")).with_hint(format!("The options are {supported}.")))
    }
}

fn boolean(name: &str, value: &str) -> Result<bool> {
    let parsed = text::parse(value, DataType::of(TypeKind::Bool)).ok().and_then(|value| value.as_bool());
    parsed.ok_or_else(|| invalid(name, value, "true or false"))
}

fn invalid(name: &str, value: &str, valid: &str) -> Error {
    Error::new(SqlState::INVALID_PARAMETER_VALUE, format!("invalid value for option \"{name}\": \"{value}\""))
        .with_hint(format!("Use {valid}."))
}

fn too_large(limit: String) -> Error {
    Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, "the replication command is too long")
        .with_hint(format!("It may have up to {limit}."))
}

/// The unread part of a command.
#[derive(Clone, Copy)]
struct Words<'a>(&'a str);

impl<'a> Words<'a> {
    /// Empty if the next token is no word or number.
    fn word(&mut self) -> &'a str {
        let text = self.0.trim_ascii_start();
        let ends_word = |c: char| c.is_ascii() && !c.is_ascii_alphanumeric() && !matches!(c, '_' | '$');
        let (word, rest) = text.split_at(text.find(ends_word).unwrap_or(text.len()));
        self.0 = rest;
        word
    }

    fn keyword(&mut self, keyword: &str) -> bool {
        let mut ahead = *self;
        let is_next = ahead.word().eq_ignore_ascii_case(keyword);
        if is_next {
            *self = ahead;
        }
        is_next
    }

    fn symbol(&mut self, symbol: char) -> bool {
        self.0 = self.0.trim_ascii_start();
        let Some(rest) = self.0.strip_prefix(symbol) else { return false };
        self.0 = rest;
        true
    }

    fn quoted(&mut self, quote: char) -> Result<Option<String>> {
        if !self.symbol(quote) {
            return Ok(None);
        }
        let mut text = String::new();
        loop {
            let (part, rest) = self.0.split_once(quote).ok_or_else(|| self.expected("a closing quote"))?;
            text.push_str(part);
            self.0 = rest;
            let Some(rest) = rest.strip_prefix(quote) else { return Ok(Some(text)) };
            text.push(quote);
            self.0 = rest;
        }
    }

    fn name(&mut self) -> Result<String> {
        let name = self.quoted('"')?.unwrap_or_else(|| self.word().to_ascii_lowercase());
        if name.is_empty() {
            Err(self.expected("a name"))
        } else {
            Ok(cut_to_bytes(&name, IDENTIFIER_BYTES_MAX).into())
        }
    }

    fn position(&mut self) -> Result<Timestamp> {
        let start = *self;
        match (u32::from_str_radix(self.word(), 16), self.symbol('/'), u32::from_str_radix(self.word(), 16)) {
            (Ok(high), true, Ok(low)) => Ok(Timestamp((u64::from(high) << 32) | u64::from(low))),
            _ => Err(start.expected("a position such as 0/0")),
        }
    }

    fn expected(&self, what: &str) -> Error {
        let message = match self.0.split_ascii_whitespace().next() {
            Some(near) => format!("syntax error at or near \"{near}\""),
            None => "syntax error at end of input".into(),
        };
        Error::new(SqlState::SYNTAX_ERROR, message).with_hint(format!("Expected {what}."))
    }
}
