//! The commands that work on the unfinished statement, or else on the previous one: `\g`, `\gx`, `\watch` and `\e`.

#![cfg_attr(not(test), expect(clippy::disallowed_methods, reason = "exchanges a file with the user's editor"))]

use super::{
    command::{invalid, path, usage},
    output::Format,
    script::Script,
    shell::{Outcome, Shell},
};
use crate::{
    Error, Result,
    cli::{login::variable, table::printable},
    env::shutdown,
};
use std::{
    fs,
    io::{self, Write},
    path::Path,
    process::Command,
    time::Duration,
};

/// How soon `\watch` notices Ctrl-C.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

fn statement(shell: &mut Shell, buffer: Option<String>) -> Result<String> {
    if let Some(sql) = buffer {
        shell.previous = sql;
    }
    if shell.previous.is_empty() {
        return Err(
            invalid("there is no statement to run").with_hint("Write one before the command: SELECT now() \\gx")
        );
    }
    Ok(shell.previous.clone())
}

/// Runs the statement once, with this format.
pub fn run(shell: &mut Shell, buffer: Option<String>, format: Format, script: &mut Script) -> Outcome {
    let sql = statement(shell, buffer)?;
    let usual = std::mem::replace(&mut shell.style.format, format);
    let outcome = shell.execute(&sql, script, None);
    shell.style.format = usual;
    outcome
}

/// Repeats the statement until it fails, the count is reached or the user presses Ctrl-C.
pub fn watch(shell: &mut Shell, buffer: Option<String>, arguments: &str, script: &mut Script) -> Outcome {
    let (interval, count) = schedule(arguments).ok_or_else(|| usage("\\watch [SECONDS] [c=COUNT]"))?;
    let sql = statement(shell, buffer)?;
    let screen = shell.out.screen.take();
    let outcome = repeat(shell, &sql, interval, count, script);
    shell.out.screen = screen;
    outcome
}

fn repeat(shell: &mut Shell, sql: &str, interval: Duration, count: u64, script: &mut Script) -> Outcome {
    for number in 1..=count {
        if shell.style.is_for_people() {
            for [time] in shell.connection.texts::<1>("SELECT pg_catalog.clock_timestamp()::timestamptz(0)")? {
                writeln!(shell.out, "{} (every {}s)\n", printable(&time), interval.as_secs_f64())?;
            }
        }
        shell.execute(sql, script, None)?;
        let mut left = if number == count { Duration::ZERO } else { interval };
        while !left.is_zero() && !shell.is_interrupted() {
            shutdown::pause(left.min(POLL_INTERVAL));
            left = left.saturating_sub(POLL_INTERVAL);
        }
        if shell.is_interrupted() {
            break;
        }
    }
    Ok(())
}

fn schedule(arguments: &str) -> Option<(Duration, u64)> {
    let (mut interval, mut count) = (Duration::from_secs(2), u64::MAX);
    for argument in arguments.split_whitespace() {
        match argument.split_once('=').unwrap_or(("i", argument)) {
            ("i" | "interval", seconds) => interval = Duration::try_from_secs_f64(seconds.parse().ok()?).ok()?,
            ("c" | "count", times) => count = times.parse::<u64>().ok().filter(|times| *times > 0)?,
            _ => return None,
        }
    }
    Some((interval, count))
}

/// Opens the statement or a file in the user's editor. What the user saves becomes the next input.
pub fn edit(shell: &mut Shell, buffer: Option<String>, file: &str, script: &Script) -> Outcome {
    if !shell.is_interactive || script.name.is_some() {
        return Err(invalid("\\e works only at the prompt").with_hint("\\i FILE runs a script.").into());
    }
    let edited = if file.is_empty() {
        let end = if shell.previous.is_empty() { "" } else { ";\n" };
        let text = buffer.clone().unwrap_or_else(|| format!("{}{end}", shell.previous));
        tempfile::Builder::new().prefix("distdb").suffix(".sql").tempfile().and_then(|mut file| {
            file.write_all(text.as_bytes())?;
            run_editor(shell, file.path())
        })
    } else {
        run_editor(shell, &Path::new(".").join(path(file)))
    };
    let edited =
        edited.map_err(|cause| Error::io("cannot edit", cause).with_hint("Set EDITOR to your editor's command."))?;
    shell.edited = edited.or(buffer).map(|text| text.trim_end().to_owned());
    Ok(())
}

/// `None` if the user has quit without saving, so that the previous statement does not run again by accident.
fn run_editor(shell: &Shell, file: &Path) -> io::Result<Option<String>> {
    let state = || (fs::metadata(file).and_then(|facts| facts.modified()).ok(), fs::read(file).ok());
    let before = state();
    let editor = variable("EDITOR").or_else(|| variable("VISUAL")).unwrap_or_else(|| "vi".into());
    let child = Command::new("sh").arg("-c").arg(format!("exec {editor} \"$1\"")).arg("sh").arg(file).spawn()?;
    if !shell.out.wait_for(child)? {
        return Err(io::Error::other(format!("{editor} failed")));
    }
    if state() == before { Ok(None) } else { fs::read_to_string(file).map(Some) }
}
