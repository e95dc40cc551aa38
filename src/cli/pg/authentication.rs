//! Answers a server's challenges, as far as `require_auth` and `channel_binding` allow.

use super::{
    Target,
    connection::{Connection, notice},
    scram,
    url::Url,
};
use crate::{Error, Result, base::sqlstate::SqlState, cli::login::read_secret};
use fallible_iterator::FallibleIterator;
use postgres_protocol::{
    authentication::{md5_hash, sasl::SCRAM_SHA_256_PLUS},
    message::{backend::Message, frontend},
};

/// The names in `require_auth`.
const METHODS: [&str; 7] = ["none", "password", "md5", "scram-sha-256", "gss", "sspi", "oauth"];

const NO_METHOD: &str = "the server authenticates with neither SCRAM-SHA-256, MD5, a password nor a certificate";
const NO_SCRAM: &str = "the server does not authenticate with SCRAM-SHA-256, so it is not a distdb node";
const UNPROVEN: &str = "the server did not prove that it knows the password";

/// The form of a password that SCRAM gets.
pub type KeyOf = fn(&str) -> Vec<u8>;

/// How a server may authenticate the client.
#[derive(Clone)]
pub struct Demands {
    methods: Vec<&'static str>,
    /// `channel_binding`. `None` binds where that is possible.
    binds: Option<bool>,
}

impl Demands {
    pub fn new(url: &Url) -> Result<Demands> {
        let items = url.list("require_auth");
        let are_excluded = items.first().is_none_or(|first| first.starts_with('!'));
        let names =
            Vec::from_iter(items.iter().map(|it| if are_excluded { it.strip_prefix('!') } else { Some(it.as_str()) }));
        if !names.iter().all(|name| name.is_some_and(|it| METHODS.contains(&it))) {
            let fault = format!("must list some of {}, either all with ! or all without", METHODS.join(", "));
            return Err(url.refusal("require_auth", fault));
        }
        let methods = METHODS.into_iter().filter(|method| names.contains(&Some(*method)) != are_excluded).collect();
        let binds =
            url.choice("channel_binding", &[("disable", Some(false)), ("prefer", None), ("require", Some(true))])?;
        Ok(Demands { methods, binds: binds.flatten() })
    }

    /// Fails unless a server may use a method. That is checked before it gets anything that derives from the password.
    fn check(&self, connection: &Connection, method: &str) -> Result<()> {
        let why = if !self.methods.contains(&method) {
            "require_auth does not allow"
        } else if self.binds == Some(true) && method != "scram-sha-256" {
            "channel_binding=require does not allow"
        } else {
            return Ok(());
        };
        Err(refusal(connection, &format!("authenticates by the method \"{method}\", which {why}")))
    }
}

/// Ends when the server has accepted. `false` if it wants a password and there is none.
pub fn authenticate(connection: &mut Connection, target: &Target, key_of: KeyOf) -> Result<bool> {
    let unknown = if target.may_be_postgres { NO_METHOD } else { NO_SCRAM };
    let challenge = next(connection, target)?;
    let method = match challenge {
        Message::AuthenticationOk => return target.demands.check(connection, "none").map(|()| true),
        Message::AuthenticationSasl(_) => "scram-sha-256",
        Message::AuthenticationMd5Password(_) if target.may_be_postgres => "md5",
        Message::AuthenticationCleartextPassword if target.may_be_postgres => "password",
        _ => return Err(connection.lost(unknown)),
    };
    target.demands.check(connection, method)?;
    if method == "password" && connection.certificate().is_none() {
        return Err(refusal(connection, "asks for the password in clear text, which is sent only over TLS"));
    }
    let Some(password) = target.password.given()? else { return Ok(false) };
    match challenge {
        Message::AuthenticationSasl(body) => {
            let offered: Vec<String> =
                body.mechanisms().map(|name| Ok(name.into())).collect().map_err(|cause| connection.lost(cause))?;
            exchange_proofs(connection, target, &key_of(&password.text), &offered, unknown)?;
        }
        Message::AuthenticationMd5Password(body) => {
            let hash = md5_hash(target.user.as_bytes(), password.text.as_bytes(), body.salt());
            connection.send(|out| frontend::password_message(hash.as_bytes(), out))?;
        }
        _ if password.is_of_node() => {
            let fault = "asks for the password in clear text, and the only one given is that of a distdb node";
            return Err(refusal(connection, fault));
        }
        _ => {
            // Such a password is often a token that expires, and that another program renews in the file.
            let renewed = target.password_file.as_deref().filter(|it| it.is_file()).and_then(|it| read_secret(it).ok());
            connection
                .send(|out| frontend::password_message(renewed.as_ref().unwrap_or(&password.text).as_bytes(), out))?;
        }
    }
    match next(connection, target)? {
        Message::AuthenticationOk => Ok(true),
        _ => Err(connection.lost(unknown)),
    }
}

/// SCRAM, in which both sides prove that they know the password.
fn exchange_proofs(
    connection: &mut Connection,
    target: &Target,
    key: &[u8],
    offered: &[String],
    unknown: &str,
) -> Result<()> {
    let begun = scram::begin(key, offered, connection.certificate().filter(|_| target.demands.binds != Some(false)));
    let (mechanism, mut scram) = begun.ok_or_else(|| connection.lost(unknown))?;
    if target.demands.binds == Some(true) && mechanism != SCRAM_SHA_256_PLUS {
        let fault = "cannot meet channel_binding=require, which needs TLS and a certificate that is signed with SHA-2";
        return Err(refusal(connection, fault));
    }
    connection.send(|out| frontend::sasl_initial_response(mechanism, scram.message(), out))?;
    let Message::AuthenticationSaslContinue(body) = next(connection, target)? else {
        return Err(connection.lost(UNPROVEN));
    };
    scram.update(body.data()).map_err(|cause| connection.lost(cause))?;
    connection.send(|out| frontend::sasl_response(scram.message(), out))?;
    match next(connection, target)? {
        Message::AuthenticationSaslFinal(body) if scram.finish(body.data()).is_ok() => Ok(()),
        _ => Err(connection.lost(UNPROVEN)),
    }
}

/// The next message that is neither a notice nor an error.
fn next(connection: &mut Connection, target: &Target) -> Result<Message> {
    loop {
        match connection.receive()? {
            Message::NoticeResponse(_) => {}
            Message::ErrorResponse(body) => {
                let error = notice(body.fields()).map_err(|cause| connection.lost(cause))?.body;
                let password = target.password.given().ok().flatten();
                return Err(match password.filter(|_| error.state() == SqlState::INVALID_PASSWORD) {
                    Some(password) => password.refused(error),
                    None => error,
                });
            }
            other => return Ok(other),
        }
    }
}

/// The error for a server that the client does not log in to.
pub fn refusal(connection: &Connection, fault: &str) -> Error {
    let message = format!("the server at {} {fault}", connection.address());
    Error::new(SqlState::INVALID_AUTHORIZATION_SPECIFICATION, message)
        .with_hint("Check that it is the right server, and compare the URL with how it authenticates this user.")
}
