//! The password and TLS options that all connecting commands share.
//!
//! There is no flag for the password itself, because other users of a machine can read command lines.

#![cfg_attr(not(test), expect(clippy::disallowed_methods, reason = "reads the user's variables and password files"))]

use super::table::printable;
use crate::{
    Error, Result,
    base::sqlstate::SqlState,
    config::{self, client_tls::SslMode},
    env::{stderr, terminal},
};
use clap::Args;
use std::{
    fs::File,
    io::Read,
    path::{Path, PathBuf},
    sync::OnceLock,
};

pub const DEFAULT_USER: &str = "distdb";
/// PostgreSQL's limit for a token that is sent as a password.
const SECRET_BYTES_MAX: u64 = 65_535;

/// The flags that say who connects, and how safely.
#[derive(Args, Default)]
pub struct LoginArgs {
    /// User name [default: distdb]
    #[arg(long, short = 'U', value_name = "NAME")]
    pub user: Option<String>,
    /// File with the password [default: PGPASSWORD, DISTDB_PASSWORD, DISTDB_PASSWORD_FILE, then a prompt]
    #[arg(long, value_name = "FILE")]
    password_file: Option<PathBuf>,
    /// Never prompt for a password
    #[arg(long, short = 'w')]
    no_password: bool,
    /// TLS: disable, prefer, require (not verified), verify-ca or verify-full [env: PGSSLMODE]
    #[arg(long, value_name = "MODE")]
    sslmode: Option<SslMode>,
    /// PEM file that the node's certificate is verified against, or `system` [env: PGSSLROOTCERT]
    #[arg(long, value_name = "FILE")]
    sslrootcert: Option<PathBuf>,
}

impl LoginArgs {
    /// Of these flags, only `--no-password` applies to a command's second server.
    pub fn for_other_server(&self, user: String, password_file: Option<PathBuf>) -> LoginArgs {
        LoginArgs { user: Some(user), password_file, no_password: self.no_password, ..LoginArgs::default() }
    }

    /// The mode and the root certificate: from the flags, else from a URL, else from the environment. A root certificate alone
    /// means `verify-full`.
    pub fn tls(&self, mode: Option<SslMode>, root: Option<PathBuf>) -> Result<(Option<SslMode>, Option<PathBuf>)> {
        let root = self.sslrootcert.clone().or(root).or_else(|| variable("PGSSLROOTCERT").map(PathBuf::from));
        let mode = match (self.sslmode.or(mode), variable("PGSSLMODE")) {
            (None, Some(text)) => Some(
                text.parse()
                    .map_err(|why| Error::new(SqlState::INVALID_PARAMETER_VALUE, format!("PGSSLMODE: {why}")))?,
            ),
            (mode, _) => mode,
        };
        Ok((mode.or(root.as_ref().map(|_| SslMode::VerifyFull)), root.map(config::expand_home).transpose()?))
    }

    /// The flag's file is read at once; the environment only when a node asks for a password.
    pub fn password(&self, of_url: Option<String>) -> Result<PasswordSource> {
        let given = match &self.password_file {
            Some(path) => Some(Password { text: read_secret(path)?, origin: "--password-file" }),
            None => of_url.map(|text| Password { text, origin: "the URL" }),
        };
        Ok(PasswordSource { known: given.map_or_else(OnceLock::new, OnceLock::from), may_prompt: !self.no_password })
    }
}

/// A password, and where it came from. It has no `Debug`, so that it cannot be printed by mistake.
pub struct Password {
    pub text: String,
    origin: &'static str,
}

impl Password {
    /// Whether it came from a variable that holds the password of a distdb node.
    pub fn is_of_node(&self) -> bool {
        self.origin.starts_with("DISTDB_")
    }

    /// Adds a hint to the node's refusal.
    pub fn refused(&self, error: Error) -> Error {
        error.with_hint(format!("The password came from {}. Check it, and the user name (--user).", self.origin))
    }
}

/// Finds the password once, and keeps it for later connections. The default reads the environment and never prompts.
#[derive(Default)]
pub struct PasswordSource {
    known: OnceLock<Password>,
    may_prompt: bool,
}

impl PasswordSource {
    /// For a user who has just typed a new password.
    pub fn changed_to(text: String) -> PasswordSource {
        PasswordSource { known: Password { text, origin: "\\password" }.into(), may_prompt: false }
    }

    /// The password, if it can be had without asking.
    pub fn given(&self) -> Result<Option<&Password>> {
        if let Some(known) = self.known.get() {
            return Ok(Some(known));
        }
        // A node's own environment holds the administrator's password, so PGPASSWORD comes first.
        let direct = ["PGPASSWORD", "DISTDB_PASSWORD"].into_iter();
        let found = direct.filter_map(|origin| Some(Password { text: variable(origin)?, origin })).next();
        let origin = "DISTDB_PASSWORD_FILE";
        let found = match (found, variable(origin)) {
            (None, Some(path)) => Some(Password { text: read_secret(Path::new(&path))?, origin }),
            (found, _) => found,
        };
        Ok(found.map(|found| self.known.get_or_init(|| found)))
    }

    /// Asks at the terminal, without echo. `None` if there is no terminal, or nothing was typed.
    pub fn prompt(&self, user: &str) -> Option<&Password> {
        let text = self.may_prompt.then(|| ask(&format!("Password for user {}: ", printable(user))))??;
        Some(self.known.get_or_init(|| Password { text, origin: "the prompt" }))
    }
}

/// A line typed without echo. A command whose errors go elsewhere, as under a scheduler, must not wait for one.
pub fn ask(prompt: &str) -> Option<String> {
    let typed = stderr::is_terminal().then(|| terminal::read_secret(prompt))?;
    typed.ok()?.filter(|text| !text.is_empty())
}

/// The error for a node that wants a password when there is none.
pub fn password_needed(address: impl std::fmt::Display, user: &str) -> Error {
    let message = format!("the node at {address} requires a password for user \"{user}\"");
    Error::new(SqlState::INVALID_AUTHORIZATION_SPECIFICATION, message)
        .with_hint("Set PGPASSWORD or DISTDB_PASSWORD, give --password-file, or run the command in a terminal.")
}

pub fn variable(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|value| !value.is_empty())
}

/// The content of a file, without the end of its line.
pub fn read_secret(path: &Path) -> Result<String> {
    let refused = |why: String| {
        Error::new(SqlState::INVALID_PARAMETER_VALUE, format!("cannot use {}: {why}", path.display()))
            .with_hint("Give a file that holds only the password or token.")
    };
    let mut text = String::new();
    let file = File::open(config::expand_home(path.to_owned())?);
    let read = file.and_then(|file| file.take(SECRET_BYTES_MAX + 1).read_to_string(&mut text));
    if read.map_err(|cause| refused(cause.to_string()))? as u64 > SECRET_BYTES_MAX {
        return Err(refused("it is too long".into()));
    }
    match text.strip_suffix("\r\n").or_else(|| text.strip_suffix('\n')).unwrap_or(&text) {
        "" => Err(refused("it is empty".into())),
        secret => Ok(secret.to_owned()),
    }
}
