//! Takes a `postgresql://` URL apart into libpq's parameters, and reads their values.

use crate::{Error, Result, base::sqlstate::SqlState, cli::login::variable};
use percent_encoding::percent_decode_str;
use std::{collections::BTreeMap, fmt::Display};

/// The parameters, each with the variable that stands in for it. The variables of hosts and passwords have rules of their own.
const PARAMETERS: [(&str, Option<&str>); 41] = [
    ("application_name", Some("PGAPPNAME")),
    ("channel_binding", Some("PGCHANNELBINDING")),
    ("client_encoding", None),
    ("connect_timeout", Some("PGCONNECT_TIMEOUT")),
    ("dbname", Some("PGDATABASE")),
    ("fallback_application_name", None),
    ("gssdelegation", None),
    ("gssencmode", Some("PGGSSENCMODE")),
    ("gsslib", None),
    ("host", None),
    ("hostaddr", None),
    ("keepalives", None),
    ("keepalives_count", None),
    ("keepalives_idle", None),
    ("keepalives_interval", None),
    ("krbsrvname", None),
    ("load_balance_hosts", Some("PGLOADBALANCEHOSTS")),
    ("max_protocol_version", Some("PGMAXPROTOCOLVERSION")),
    ("min_protocol_version", Some("PGMINPROTOCOLVERSION")),
    ("options", Some("PGOPTIONS")),
    ("passfile", None),
    ("password", None),
    ("port", None),
    ("replication", None),
    ("require_auth", Some("PGREQUIREAUTH")),
    ("ssl_max_protocol_version", Some("PGSSLMAXPROTOCOLVERSION")),
    ("ssl_min_protocol_version", Some("PGSSLMINPROTOCOLVERSION")),
    ("sslcert", Some("PGSSLCERT")),
    ("sslcertmode", Some("PGSSLCERTMODE")),
    ("sslcompression", None),
    ("sslcrl", Some("PGSSLCRL")),
    ("sslcrldir", Some("PGSSLCRLDIR")),
    ("sslkey", Some("PGSSLKEY")),
    ("sslmode", Some("PGSSLMODE")),
    ("sslnegotiation", Some("PGSSLNEGOTIATION")),
    ("sslpassword", None),
    ("sslrootcert", Some("PGSSLROOTCERT")),
    ("sslsni", Some("PGSSLSNI")),
    ("target_session_attrs", Some("PGTARGETSESSIONATTRS")),
    ("tcp_user_timeout", None),
    ("user", Some("PGUSER")),
];

/// How the names of libpq's other parameters begin, and why they are refused.
const UNSUPPORTED: [(&str, &str); 5] = [
    ("oauth_", "there is no login by OAuth"),
    ("requirepeer", "it checks a Unix socket, and connections use TCP"),
    ("scram_", "give the password instead"),
    ("service", "write the service's parameters in the URL"),
    ("sslkeylogfile", "the keys of TLS are never written"),
];

/// The parameters that can have only values which ask for what the client does anyway.
const FIXED: [(&str, &[&str]); 5] = [
    ("client_encoding", &["UTF8", "UTF-8", "unicode", "auto"]),
    ("gssencmode", &["disable", "prefer"]),
    ("max_protocol_version", &["3.0", "3.2", "latest"]),
    ("min_protocol_version", &["3.0"]),
    ("replication", &["0", "false", "no", "off"]),
];

/// The parameters that a URL gives. It has no `Debug`, because one may be a password.
#[derive(Default)]
pub struct Url(BTreeMap<&'static str, String>);

impl Url {
    pub fn parse(text: &str) -> Result<Url> {
        let rest = text.strip_prefix("postgresql://").or_else(|| text.strip_prefix("postgres://"));
        let rest = rest.ok_or_else(|| invalid("it does not start with postgresql://"))?;
        let is_no_port = |port: &str| !port.is_empty() && port.parse::<u16>().is_err();
        // What follows would be taken for a host or parameter, and be repeated in errors.
        if let Some((before, _)) = rest.rsplit_once('@')
            && let Some((start, _)) = before.split_once(['/', '?'])
            && !start.contains('@')
            && (start.ends_with(':') || start.split(',').map(port_of).any(|(_, port)| is_no_port(port)))
        {
            return Err(invalid("write / as %2F and ? as %3F in a password"));
        }
        let (rest, query) = rest.split_once('?').unwrap_or((rest, ""));
        let (authority, database) = rest.split_once('/').unwrap_or((rest, ""));
        let (credentials, addresses) = authority.rsplit_once('@').unwrap_or(("", authority));
        let (user, password) = credentials.split_once(':').unwrap_or((credentials, ""));
        let (hosts, ports): (Vec<&str>, Vec<&str>) = addresses.split(',').map(port_of).unzip();
        let mut url = Url::default();
        url.set("user", user)?;
        url.set("password", password)?;
        url.set("host", &hosts.join(","))?;
        url.set("port", &ports.join(","))?;
        url.set("dbname", database)?;
        for parameter in query.split('&').filter(|parameter| !parameter.is_empty()) {
            match parameter.split_once('=').ok_or_else(|| invalid("a parameter has no value"))? {
                ("ssl", "true") | ("requiressl", "1") => url.set("sslmode", "require")?,
                ("requiressl", "0") => url.set("sslmode", "prefer")?,
                (name, value) => url.set(name, value)?,
            }
        }
        Ok(url)
    }

    fn set(&mut self, name: &str, encoded: &str) -> Result<()> {
        let Some(&(name, _)) = PARAMETERS.iter().find(|(known, _)| *known == name) else {
            return Err(invalid(match UNSUPPORTED.iter().find(|(start, _)| name.starts_with(start)) {
                Some((_, why)) => format!("the parameter {name:?} is not supported: {why}"),
                None => format!("the parameter {name:?} is unknown"),
            }));
        };
        let is_escape = |rest: &str| rest.get(..2).is_some_and(|hex| hex.bytes().all(|byte| byte.is_ascii_hexdigit()));
        let value = match percent_decode_str(encoded).decode_utf8() {
            Ok(value) if encoded.split('%').skip(1).all(is_escape) && !value.contains('\0') => value.into_owned(),
            _ => return Err(invalid(format!("{name} has a bad percent escape"))),
        };
        if !value.is_empty() {
            self.0.insert(name, value);
        }
        Ok(())
    }

    /// The value in the URL, or else that of the parameter's variable.
    pub fn get(&self, name: &str) -> Option<String> {
        self.0.get(name).cloned().or_else(|| variable(variable_of(name)?))
    }

    /// The items of a value with commas.
    pub fn list(&self, name: &str) -> Vec<String> {
        self.get(name).iter().flat_map(|value| value.split(',')).map(|item| item.trim().to_owned()).collect()
    }

    /// The meaning of a value that must be one of some words.
    pub fn choice<T: Copy>(&self, name: &str, choices: &[(&str, T)]) -> Result<Option<T>> {
        let Some(value) = self.get(name) else { return Ok(None) };
        let found = choices.iter().find(|(word, _)| word.eq_ignore_ascii_case(&value));
        let words = || Vec::from_iter(choices.iter().map(|(word, _)| *word)).join(", ");
        found
            .map(|(_, it)| Some(*it))
            .ok_or_else(|| self.refusal(name, format!("supports only the values {}", words())))
    }

    /// An integer up to `most`. As in libpq, a negative one counts as 0.
    pub fn number(&self, name: &str, most: i32) -> Result<Option<i32>> {
        let Some(value) = self.get(name) else { return Ok(None) };
        let number = value.trim().parse::<i32>().ok().filter(|number| *number <= most);
        number.map(|it| Some(it.max(0))).ok_or_else(|| self.refusal(name, format!("must be an integer up to {most}")))
    }

    /// Fails if a parameter asks for something that the client cannot do.
    pub fn check_fixed(&self) -> Result<()> {
        for (name, words) in FIXED {
            self.choice(name, &Vec::from_iter(words.iter().map(|word| (*word, ()))))?;
        }
        Ok(())
    }

    /// The error for a parameter's value. `fault` continues a sentence that begins with its name.
    pub fn refusal(&self, name: &str, fault: impl Display) -> Error {
        let (message, hint) = match variable_of(name).filter(|it| !self.0.contains_key(name) && variable(it).is_some())
        {
            Some(origin) => (format!("{origin} {fault}"), "Correct the variable, or unset it."),
            None => (format!("invalid URL: {name} {fault}"), "Correct the parameter, or leave it out."),
        };
        Error::new(SqlState::INVALID_PARAMETER_VALUE, message).with_hint(hint)
    }
}

fn variable_of(name: &str) -> Option<&'static str> {
    PARAMETERS.iter().find(|(known, _)| *known == name)?.1
}

/// The host and the port of `db1:5432` or `[::1]`.
fn port_of(address: &str) -> (&str, &str) {
    let (host, port) = address.rsplit_once(':').filter(|(_, port)| !port.contains(']')).unwrap_or((address, ""));
    (host.trim_start_matches('[').trim_end_matches(']'), port)
}

/// The URL itself is not repeated, because it may hold a password.
pub fn invalid(cause: impl Display) -> Error {
    Error::new(SqlState::INVALID_PARAMETER_VALUE, format!("invalid URL: {cause}"))
        .with_hint("Write it like postgresql://127.0.0.1:5433/distdb, or use --host, --pg-port and --database.")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parts(text: &str) -> String {
        Vec::from_iter(Url::parse(text).unwrap().0.iter().map(|(name, value)| format!("{name}={value}"))).join(" ")
    }

    #[test]
    fn urls_are_taken_apart() {
        assert_eq!(
            parts("postgres://a%40b:secret@[::1]:7/my%20db?ssl=true&options=-c%20a.b=1"),
            "dbname=my db host=::1 options=-c a.b=1 password=secret port=7 sslmode=require user=a@b"
        );
        assert_eq!(parts("postgresql://"), "");
        assert_eq!(parts("postgresql://a:1,[::1],b?user=u@v"), "host=a,::1,b port=1,, user=u@v");
    }

    #[test]
    fn bad_urls_are_refused_without_their_password() {
        for rest in ["h/%zz", "h/%ff", "h/%00", "h?colour=red", "h?service=a", "h?user"] {
            let error = Url::parse(&format!("postgresql://u:secret@{rest}")).err().unwrap();
            assert!(error.message().starts_with("invalid URL") && !error.message().contains("secret"), "{rest}");
        }
        assert!(Url::parse("postgresql://u:se?cr=et@h").err().unwrap().message().contains("%3F"));
        assert!(Url::parse("mysql://h").is_err());
    }
}
