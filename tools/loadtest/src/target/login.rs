//! The user, password and TLS parameters of a URL. They are taken out of it first, so that what remains can be shown.

use distdb::config::client_tls::{self, SslMode};
use percent_encoding::percent_decode_str;
use std::{fmt::Display, path::PathBuf};
use tokio_rustls::rustls::ClientConfig;

/// The administrator, whose password the variables of a node hold.
const DEFAULT_USER: &str = "distdb";

#[derive(Default)]
pub struct Login {
    pub user: Option<String>,
    pub password: Option<String>,
    /// The content of `token_file`.
    pub token: Option<String>,
    pub sslmode: Option<SslMode>,
    sslrootcert: Option<PathBuf>,
}

impl Login {
    /// Takes a URL without its scheme, and returns what is left of it.
    pub fn split(url: &str) -> Result<(Login, String), String> {
        let (place, query) = url.split_once('?').unwrap_or((url, ""));
        let (credentials, place) = place.rsplit_once('@').unwrap_or(("", place));
        let (user, password) = credentials.split_once(':').unwrap_or((credentials, ""));
        let mut login = Login { user: decode(user)?, password: decode(password)?, ..Login::default() };
        let mut others = Vec::new();
        for parameter in query.split('&').filter(|parameter| !parameter.is_empty()) {
            match parameter.split_once('=').unwrap_or_default() {
                ("user", value) => login.user = decode(value)?,
                ("password", value) => login.password = decode(value)?,
                ("token_file", value) => login.token = decode(value)?.as_deref().map(read_secret).transpose()?,
                ("sslmode", value) => login.sslmode = Some(value.parse()?),
                ("sslrootcert", value) => login.sslrootcert = decode(value)?.map(PathBuf::from),
                // Probably the rest of a password, which a later error would repeat.
                _ if parameter.contains('@') => return Err("in a URL, write ? as %3F and @ as %40".into()),
                _ => others.push(parameter),
            }
        }
        login.sslmode = login.sslmode.or(login.sslrootcert.as_ref().map(|_| SslMode::VerifyFull));
        Ok((login, if others.is_empty() { place.into() } else { format!("{place}?{}", others.join("&")) }))
    }

    /// The URL's password, or else that of the environment.
    pub fn any_password(&self) -> Result<Option<String>, String> {
        let variable = |name| std::env::var(name).ok().filter(|value| !value.is_empty());
        match self.password.clone().or_else(|| variable("PGPASSWORD")).or_else(|| variable("DISTDB_PASSWORD")) {
            Some(password) => Ok(Some(password)),
            None => variable("DISTDB_PASSWORD_FILE").as_deref().map(read_secret).transpose(),
        }
    }

    /// The user and the password, if there is either. A node without passwords needs only the name.
    pub fn credentials(&self) -> Result<Option<(&str, String)>, String> {
        let password = self.any_password()?.or_else(|| self.user.as_ref().map(|_| String::new()));
        Ok(password.map(|password| (self.user.as_deref().unwrap_or(DEFAULT_USER), password)))
    }

    pub fn tls(&self, mode: SslMode) -> Result<ClientConfig, String> {
        let root = self.sslrootcert.as_deref().filter(|_| mode != SslMode::Disable);
        client_tls::client_config(mode, root).map_err(|error| error.message().to_owned())
    }
}

/// A failed connection attempt in words, with advice if the server's certificate was refused.
pub fn explain(cause: Option<&std::io::Error>, otherwise: impl Display) -> String {
    match cause.and_then(client_tls::explain_refusal) {
        Some((why, hint)) => format!("the server's certificate is refused: {why}. {hint}"),
        None => otherwise.to_string(),
    }
}

/// Whether a host name or address, without brackets, is this machine's loopback.
pub fn is_loopback(host: &str) -> bool {
    host == "localhost" || host.parse::<std::net::IpAddr>().is_ok_and(|ip| ip.is_loopback())
}

fn decode(text: &str) -> Result<Option<String>, String> {
    let decoded = percent_decode_str(text).decode_utf8().map_err(|_| "a URL has a bad percent escape")?;
    Ok(Some(decoded.into_owned()).filter(|text| !text.is_empty()))
}

fn read_secret(path: &str) -> Result<String, String> {
    let text = std::fs::read_to_string(path).map_err(|cause| format!("cannot read {path}: {cause}"))?;
    Ok(text.trim_end_matches(['\r', '\n']).to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::target::Target;

    #[test]
    fn a_url_is_split() {
        let (login, rest) = Login::split("a%40b:p%3Ax@h:1/db?sslrootcert=ca.crt&options=-c%20a=1").expect("valid");
        assert_eq!((login.user.as_deref(), login.password.as_deref()), (Some("a@b"), Some("p:x")));
        assert_eq!((login.sslmode, rest.as_str()), (Some(SslMode::VerifyFull), "h:1/db?options=-c%20a=1"));
    }

    #[test]
    fn no_name_or_error_has_the_password() {
        let rests = [
            "me:secret@h:1",
            "me:secret@h:port",
            "h:1?password=secret&x=y",
            "me:sec?ret@h:1",
            "me:secret@h:1?sslmode=x",
        ];
        for scheme in ["postgresql", "http", "https", "distdb", "etcd", "mysql"] {
            for rest in rests {
                let shown = Target::parse(&format!("{scheme}://{rest}"), &Default::default())
                    .map_or_else(|error| error, |target| target.name());
                assert!(!shown.contains("sec") && !shown.contains("ret"), "{shown}");
            }
        }
        assert_eq!(Target::parse("https://me:secret@h:1", &Default::default()).expect("valid").name(), "https://h:1");
    }
}
