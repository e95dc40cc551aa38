//! Backslash commands.

use super::{
    copy, describe,
    output::Format,
    script::Script,
    shell::{Failure, Outcome, Shell, Stop},
};
use crate::{
    Error, Result,
    base::sqlstate::SqlState,
    cli::{
        complain,
        login::{self, PasswordSource},
        pg::{Target, Transaction, identifier, libpq_key, literal},
        table::printable,
    },
};
use clap::ValueEnum;
use std::{io::Write, path::PathBuf, sync::Arc};

/// Also the list that Tab completes commands from.
pub const HELP: &str = "\
\\d [TABLE]            describe a table, or list the tables
\\dt [PATTERN]         list tables; * and ? are wildcards, as in sales.*
\\di [PATTERN]         list indexes
\\dn                   list schemas
\\l                    list databases
\\c DATABASE           connect to another database
\\conninfo             show the connection
\\password [ROLE]      change a password, without sending or showing it
\\format FORMAT        print rows as table, expanded or csv
\\x [on|off]           switch between table and expanded
\\timing [on|off]      print the time that each statement takes
\\i FILE               run a script
\\copy ...             COPY from or to a local file: \\copy t FROM 'a.csv' csv header
\\echo TEXT            print a text
\\?                    show this help
\\q                    quit; Ctrl-D does the same
";

/// Runs a command, given without its backslash.
pub fn run(shell: &mut Shell, text: &str, script: &mut Script) -> Outcome {
    let text = text.trim_end_matches(';');
    let (name, argument) = text.split_once(char::is_whitespace).map_or((text, ""), |(name, rest)| (name, rest.trim()));
    if let Some(key) = &shell.restriction {
        if (name, argument) != ("unrestrict", key) {
            return Err(invalid("backslash commands are restricted until \\unrestrict with the right key").into());
        }
        shell.restriction = None;
        return Ok(());
    }
    match (name, argument) {
        ("q" | "quit", "") => return Err(Failure::Stop(Stop::Quit)),
        ("?" | "h" | "help", "") => write!(shell.out, "{HELP}")?,
        ("d", table) if !table.is_empty() => describe::table(shell, table, script)?,
        ("d" | "dt", pattern) => shell.execute(&describe::tables(pattern), script, None)?,
        ("di", pattern) => shell.execute(&describe::indexes(pattern), script, None)?,
        ("dn", "") => shell.execute(describe::SCHEMAS, script, None)?,
        ("l", "") => shell.execute(describe::DATABASES, script, None)?,
        ("c" | "connect", database) if !database.is_empty() => {
            shell.reconnect(Target { database: unquote(database), ..shell.target.clone() })?;
        }
        ("c" | "connect" | "conninfo", "") => {
            let (Target { database, user, .. }, address) = (&shell.target, shell.target.address());
            writeln!(shell.out, "{}", printable(&format!("Database {database} at {address}, as user {user}.")))?;
        }
        ("password", role) => change_password(shell, role, script)?,
        ("format", format) => {
            shell.style.format = Format::from_str(format, true).map_err(|_| usage("\\format table|expanded|csv"))?;
        }
        ("x", value) => {
            let is_on = switch(name, value, shell.style.format == Format::Expanded)?;
            shell.style.format = if is_on { Format::Expanded } else { Format::Table };
            confirm(script, "Expanded output", is_on);
        }
        ("timing", value) => {
            shell.timing = switch(name, value, shell.timing)?;
            confirm(script, "Timing", shell.timing);
        }
        ("i", file) if !file.is_empty() => shell.include(Script::open(&path(file))?)?,
        ("copy", arguments) => copy::run(shell, arguments, script)?,
        ("echo", text) => writeln!(shell.out, "{}", printable(&unquote(text)))?,
        // pg_dump puts these around its output.
        ("restrict", key) if !key.is_empty() => shell.restriction = Some(key.into()),
        _ => return Err(invalid(&format!("invalid command \\{text}")).with_hint("\\? lists the commands.").into()),
    }
    Ok(())
}

/// Only a SCRAM verifier leaves this process.
fn change_password(shell: &mut Shell, role: &str, script: &mut Script) -> Outcome {
    let role = if role.is_empty() { shell.target.user.clone() } else { unquote(role) };
    let ask = |prompt: &str| login::ask(prompt).ok_or_else(|| invalid("no password was typed at a terminal"));
    let password = ask(&format!("New password for user {}: ", printable(&role)))?;
    if ask("Type it again: ")? != password {
        return Err(invalid("the passwords differ").into());
    }
    let verifier = postgres_protocol::password::scram_sha_256(&libpq_key(&password));
    shell.execute(&format!("ALTER ROLE {} PASSWORD {}", identifier(&role), literal(&verifier)), script, None)?;
    if role == shell.target.user && shell.connection.transaction() == Transaction::Idle {
        shell.target.password = Arc::new(PasswordSource::changed_to(password));
    }
    Ok(())
}

fn switch(name: &str, value: &str, current: bool) -> Result<bool> {
    match value.to_ascii_lowercase().as_str() {
        "" => Ok(!current),
        "on" => Ok(true),
        "off" => Ok(false),
        _ => Err(usage(&format!("\\{name} [on|off]"))),
    }
}

/// Confirms a switch that the user typed.
fn confirm(script: &Script, setting: &str, is_on: bool) {
    if script.name.is_none() {
        complain(&format!("{setting} is {}.\n", if is_on { "on" } else { "off" }));
    }
}

/// An argument without the single or double quotes around it.
pub fn unquote(text: &str) -> String {
    let inside = |quote: &str| Some(text.strip_prefix(quote)?.strip_suffix(quote)?.replace(&quote.repeat(2), quote));
    inside("'").or_else(|| inside("\"")).unwrap_or_else(|| text.into())
}

/// An argument that names a file, in which `~/` is the home directory.
pub fn path(text: &str) -> PathBuf {
    let text = unquote(text);
    text.strip_prefix("~/").and_then(|rest| Some(std::env::home_dir()?.join(rest))).unwrap_or_else(|| text.into())
}

pub fn usage(form: &str) -> Error {
    invalid("invalid arguments").with_hint(format!("Write {form}."))
}

fn invalid(message: &str) -> Error {
    Error::new(SqlState::SYNTAX_ERROR, message)
}
