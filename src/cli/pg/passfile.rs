//! libpq's password file, whose lines are `host:port:database:user:password`.

#![cfg_attr(not(test), expect(clippy::disallowed_methods, reason = "reads the user's password file"))]

use super::{hosts::Hosts, url::Url};
use crate::{Result, config};
use std::{fs::File, io::Read};

const FILE_BYTES_MAX: u64 = 1 << 20;

/// The password in the file that the parameter `passfile` names.
pub fn password(url: &Url, hosts: &Hosts, database: &str, user: &str) -> Result<Option<String>> {
    let Some(path) = url.get("passfile") else { return Ok(None) };
    let mut bytes = Vec::new();
    let file = File::open(config::expand_home(path.into())?);
    let read = file.and_then(|file| file.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes));
    if read.map_err(|cause| url.refusal("passfile", format!("cannot be read: {cause}")))? as u64 > FILE_BYTES_MAX {
        return Err(url.refusal("passfile", "is too long"));
    }
    let text = config::decode_text("the passfile", &bytes)?;
    let mut found = hosts.listed().iter().map(|it| find(&text, [&it.name, &it.port().to_string(), database, user]));
    let first = found.next().flatten();
    // A command has one password, and no host may get another's.
    if found.all(|it| it == first) {
        Ok(first)
    } else {
        Err(url.refusal("passfile", "must give all hosts one password"))
    }
}

fn find(text: &str, wanted: [&str; 4]) -> Option<String> {
    let mut lines = text.lines().filter(|line| !line.starts_with('#')).map(fields);
    let line =
        lines.find(|line| line.len() > 4 && line.iter().zip(wanted).all(|(it, wanted)| it == "*" || it == wanted));
    line?.into_iter().nth(4)
}

/// A backslash escapes the next character.
fn fields(line: &str) -> Vec<String> {
    let (mut fields, mut field, mut characters) = (Vec::new(), String::new(), line.chars());
    while let Some(next) = characters.next() {
        match next {
            ':' => fields.push(std::mem::take(&mut field)),
            '\\' => field.push(characters.next().unwrap_or('\\')),
            other => field.push(other),
        }
    }
    fields.push(field);
    fields
}
