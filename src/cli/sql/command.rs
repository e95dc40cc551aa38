//! Backslash commands.

use super::{
    buffer, copy, describe, listing,
    output::Format,
    script::Script,
    shell::{Failure, Outcome, Shell, Stop},
    syntax,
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
\\d [PATTERN]          describe a table, view, index or sequence, or list them
\\d+ [PATTERN]         the same with more detail; the listings below take a + too
\\dt [PATTERN]         list tables; * and ? are wildcards, as in sales.* and system.*
\\dv [PATTERN]         list views
\\dm [PATTERN]         list materialized views
\\ds [PATTERN]         list sequences
\\di [PATTERN]         list indexes
\\df [PATTERN]         list functions and procedures; \\dfS adds the built-in ones
\\du [PATTERN]         list roles
\\dn [PATTERN]         list schemas
\\l [PATTERN]          list databases
\\c DATABASE           connect to another database
\\conninfo             show the connection
\\password [ROLE]      change a password, without sending or showing it
\\format FORMAT        print rows as table, expanded, auto, csv, json or jsonl
\\x [on|off|auto]      switch between table and expanded; auto expands wide results
\\pset pager [on|off]  show long results in $PAGER
\\g                    run the statement before it, or the previous one again
\\gx                   the same, with expanded output
\\watch [SECS] [c=N]   the same every 2 seconds, until Ctrl-C or N times
\\e [FILE]             edit the statement or a file in $EDITOR, and run it
\\r                    discard the unfinished statement
\\timing [on|off]      print the time that each statement takes
\\i FILE               run a script
\\copy ...             COPY from or to a local file: \\copy t FROM 'a.csv' csv header
\\echo TEXT            print a text
\\h [STATEMENT]        show the syntax of a SQL statement
\\?                    show this help
\\q                    quit; Ctrl-D does the same
";

/// Runs a command, given without its backslash.
pub fn run(shell: &mut Shell, text: &str, script: &mut Script) -> Outcome {
    let text = text.trim_end_matches(';');
    let (name, argument) = text.split_once(char::is_whitespace).map_or((text, ""), |(name, rest)| (name, rest.trim()));
    let pending = shell.buffer.take();
    if let Some(key) = &shell.restriction {
        if (name, argument) != ("unrestrict", key) {
            return Err(invalid("backslash commands are restricted until \\unrestrict with the right key").into());
        }
        shell.restriction = None;
        return Ok(());
    }
    match (name, argument) {
        ("q" | "quit", "") => return Err(Failure::Stop(Stop::Quit)),
        ("?", "") => write!(shell.out, "{HELP}")?,
        ("h" | "help", topic) => writeln!(shell.out, "{}", syntax::help(topic)?)?,
        ("d" | "d+" | "dS" | "dS+" | "d+S", pattern) if !pattern.is_empty() => describe::run(shell, name, pattern)?,
        ("g" | "gx", "") => {
            let format = if name == "gx" { Format::Expanded } else { shell.style.format };
            buffer::run(shell, pending, format, script)?;
        }
        ("watch", arguments) => buffer::watch(shell, pending, arguments, script)?,
        ("e" | "edit", file) => buffer::edit(shell, pending, file, script)?,
        ("r" | "reset", "") => {}
        ("c" | "connect", database) if !database.is_empty() => {
            shell.reconnect(Target { database: unquote(database), ..shell.target.clone() })?;
        }
        ("c" | "connect" | "conninfo", "") => {
            let (Target { database, user, .. }, address) = (&shell.target, shell.target.address());
            writeln!(shell.out, "{}", printable(&format!("Database {database} at {address}, as user {user}.")))?;
        }
        ("password", role) => change_password(shell, role, script)?,
        ("format" | "x", value) => set_output(shell, name, value, script)?,
        ("pset", setting) => {
            let (name, value) = setting.split_once(char::is_whitespace).unwrap_or((setting, ""));
            set_output(shell, name, value.trim(), script)?;
        }
        ("timing", value) => {
            shell.timing = switch(name, value, shell.timing)?;
            confirm(script, "Timing", shell.timing);
        }
        ("i", file) if !file.is_empty() => shell.include(Script::open(&path(file))?)?,
        ("copy", arguments) => copy::run(shell, arguments, script)?,
        ("echo", text) => writeln!(shell.out, "{}", printable(&unquote(text)))?,
        ("set", setting) => {
            let value = setting.strip_prefix("ON_ERROR_STOP").ok_or_else(|| usage("\\set ON_ERROR_STOP [on|off]"))?;
            shell.continue_on_error = !switch("set ON_ERROR_STOP", value.trim(), false)?;
        }
        // `distdb dump` puts these around its output, so that a dump that is cut off fails.
        ("if", "true") => script.open_blocks += 1,
        ("endif", "") if script.open_blocks > 0 => script.open_blocks -= 1,
        // pg_dump puts these around its output.
        ("restrict", key) if !key.is_empty() => shell.restriction = Some(key.into()),
        (_, pattern) => {
            let unknown = || invalid(&format!("invalid command \\{text}")).with_hint("\\? lists the commands.");
            let query = listing::query(&mut shell.connection, name, pattern)?.ok_or_else(unknown)?;
            shell.execute(&query, script, None)?;
        }
    }
    Ok(())
}

fn set_output(shell: &mut Shell, name: &str, value: &str, script: &Script) -> Result<()> {
    match name {
        "format" => {
            let format = Format::from_str(if value == "aligned" { "table" } else { value }, true);
            shell.style.format = format.map_err(|_| usage("\\format table|expanded|auto|csv|json|jsonl"))?;
        }
        "x" | "expanded" if value.eq_ignore_ascii_case("auto") => {
            shell.style.format = Format::Auto;
            confirm(script, "Expanded output for wide results", true);
        }
        "x" | "expanded" => {
            let is_on =
                switch(name, value, shell.style.format == Format::Expanded).map_err(|_| usage("\\x [on|off|auto]"))?;
            shell.style.format = if is_on { Format::Expanded } else { Format::Table };
            confirm(script, "Expanded output", is_on);
        }
        "pager" => {
            shell.out.is_pager_on = switch("pset pager", value, shell.out.is_pager_on)?;
            confirm(script, "The pager", shell.out.is_pager_on);
        }
        _ => return Err(usage("\\pset pager|format|expanded [VALUE]")),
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
        "on" | "true" | "1" => Ok(true),
        "off" | "false" | "0" => Ok(false),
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

pub fn invalid(message: &str) -> Error {
    Error::new(SqlState::SYNTAX_ERROR, message)
}
