//! From the first byte of a connection to its first ReadyForQuery.

use super::{
    backend::{Backend, Sessions, Startup},
    connection::{Admission, Connection, Failure},
    message::violation,
    sasl,
    startup::{self, Encryption, First, Opening},
};
use crate::{
    base::sqlstate::SqlState,
    coordinator::Principal,
    error::Error,
    server::{Tls, auth::Remote, tls::Stream},
};
use futures_lite::{AsyncRead, AsyncWrite, future::pending};
use std::sync::Arc;

/// A session that was let in.
pub(super) struct Opened<B> {
    pub backend: B,
    pub admission: Admission,
}

/// Greets a client. `None`: it wanted something else (to cancel a query) and was served.
pub(super) async fn greet<S, C>(
    connection: &mut Connection<Stream<S>>,
    sessions: &C,
    remote: &Remote,
) -> Result<Option<Opened<C::Session>>, Failure>
where
    S: AsyncRead + AsyncWrite + Unpin,
    C: Sessions,
{
    let (mut asked, mut tls) = (Vec::new(), None);
    let Opening { negotiate, takes_long_key, is_replication, unknown_options, startup } = loop {
        let first = loop {
            match connection.input.take_startup().map_err(Failure::Fatal)? {
                Some(body) => break startup::first(body, &remote.name).map_err(Failure::Fatal)?,
                None => connection.read(true, pending()).await?,
            }
        };
        match first {
            First::Encryption(kind) => tls = encrypt(connection, sessions, kind, &mut asked).await?,
            First::Cancel { process_id, key } => {
                if let Some((authenticator, _)) = sessions.authentication()
                    && !authenticator.may_cancel(remote).await
                {
                    return Ok(None);
                }
                sessions.cancel(process_id, &key).await;
                return Ok(None);
            }
            First::Startup(opening) => break opening,
        }
    };
    if let Some(version) = negotiate {
        connection.output.negotiate_protocol_version(version, &unknown_options);
    }
    let is_exposed = !connection.stream.is_tls() && !remote.is_unix_socket();
    let check_tls = || match is_exposed && sessions.requires_tls(&startup) {
        true => Err(Failure::Fatal(tls_required(sessions.tls().is_some()))),
        false => Ok(()),
    };
    check_tls()?;
    let principal = match sessions.logins() {
        Some(logins) => {
            let end_point = tls.as_deref().and_then(Tls::end_point);
            Box::pin(sasl::authenticate(connection, logins, (remote, &startup.user), end_point)).await?
        }
        None => Principal::trusted(),
    };
    // The login may have fetched a newer catalog.
    check_tls()?;
    open(connection, sessions, &principal, startup, takes_long_key, is_replication).map(Some).map_err(Failure::Fatal)
}

fn tls_required(has_certificate: bool) -> Error {
    let hint = match has_certificate {
        true => "Connect with sslmode=verify-full or sslmode=require.",
        false => "This node has no certificate. Give it a password or --tls-cert, or reset the setting by POST /sql.",
    };
    let message = "connections without TLS are refused, because distdb.require_tls is on";
    Error::new(SqlState::INVALID_AUTHORIZATION_SPECIFICATION, message).with_hint(hint)
}

/// Switches to TLS and gives the certificate; or answers N, so that the client goes on in plain text or leaves.
async fn encrypt<S: AsyncRead + AsyncWrite + Unpin>(
    connection: &mut Connection<Stream<S>>,
    sessions: &impl Sessions,
    kind: Encryption,
    asked: &mut Vec<Encryption>,
) -> Result<Option<Arc<Tls>>, Failure> {
    if connection.stream.is_tls() {
        return Err(Failure::Fatal(violation("encryption was asked for on an encrypted connection")));
    }
    if asked.contains(&kind) {
        return Err(Failure::Fatal(violation("encryption was asked for again after it was declined")));
    }
    asked.push(kind);
    if !connection.input.is_empty() {
        let error = violation("received unencrypted data after encryption request")
            .with_detail("This could be a client bug, or somebody between the client and the node.");
        return Err(Failure::Fatal(error));
    }
    let tls = sessions.tls().filter(|_| kind == Encryption::Tls);
    connection.output.raw(if tls.is_some() { b'S' } else { b'N' });
    connection.flush().await?;
    if let Some(tls) = &tls {
        connection.stream.start_tls(tls).await?;
    }
    Ok(tls)
}

/// Opens the session and writes all that a client is told before its first statement.
fn open<S, C>(
    connection: &mut Connection<Stream<S>>,
    sessions: &C,
    principal: &Principal,
    startup: Startup,
    takes_long_key: bool,
    is_replication: bool,
) -> Result<Opened<C::Session>, Error>
where
    S: AsyncRead + AsyncWrite + Unpin,
    C: Sessions,
{
    // Without passwords any client can call itself the administrator, so a reserve would not stay free.
    let may_use_reserve = sessions.authentication().is_some_and(|(_, it)| it.access().is_administrator(principal));
    let admission = connection.shared.admit(may_use_reserve)?;
    let mut backend = sessions.open_session(principal, startup)?;
    if is_replication {
        backend.enable_replication()?;
    }
    backend.set_tls(connection.stream.tls_info());
    let long_key = if takes_long_key { sessions.lengthen_cancel_key(&backend) } else { None };
    let key = long_key.unwrap_or_else(|| backend.secret().to_be_bytes().to_vec());
    let output = &mut connection.output;
    output.authentication_ok();
    for (name, value) in backend.parameter_statuses() {
        output.parameter_status(&name, &value);
    }
    backend.take_parameter_changes(); // they were all just told
    output.backend_key_data(backend.process_id(), &key);
    backend.take_notices().iter().for_each(|notice| output.notice(notice));
    output.ready_for_query(backend.transaction_status());
    Ok(Opened { backend, admission })
}
