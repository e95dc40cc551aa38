//! Asks a client for its password, by SCRAM in the protocol's SASL messages.

use super::{
    connection::{Connection, Failure},
    message::{Reader, violation},
};
use crate::{
    coordinator::{Coordinator, Principal},
    error::Result,
    server::auth::{
        Authenticator, Remote,
        scram::{self, Exchange},
    },
};
use futures_lite::{AsyncRead, AsyncWrite, future::pending};

/// The kinds of Authentication messages.
const OFFER: i32 = 10;
const CONTINUE: i32 = 11;
const FINAL: i32 = 12;

/// Runs the exchange, if the node has passwords. An unknown user has made-up credentials, so it goes and ends as with a wrong
/// password.
pub(super) async fn authenticate<S: AsyncRead + AsyncWrite + Unpin>(
    connection: &mut Connection<S>,
    (authenticator, coordinator): (&Authenticator, &Coordinator),
    (remote, user): (&Remote, &str),
    end_point: Option<&[u8]>,
) -> Result<Principal, Failure> {
    if let Some(principal) = authenticator.trust(coordinator, remote, user, false).await.map_err(Failure::Fatal)? {
        return Ok(principal);
    }
    let access = coordinator.access();
    let offer: String = scram::mechanisms(end_point).iter().flat_map(|name| [*name, "\0"]).chain(["\0"]).collect();
    let first = ask(connection, OFFER, &offer).await?;
    let (mechanism, message) = initial_response(&first).map_err(Failure::Fatal)?;
    access.refresh().await;
    let (credentials, random) = (access.credentials(user), authenticator.random::<18>());
    let exchange =
        Exchange::start(mechanism, message, end_point, &credentials.verifier, &random).map_err(Failure::Fatal)?;
    let last = ask(connection, CONTINUE, &exchange.challenge).await?;
    let turn = authenticator.take_turn(coordinator, remote, user).await.map_err(Failure::Fatal)?;
    let verdict = match exchange.finish(&last, &credentials.verifier) {
        Ok(signature) => access.log_in(&credentials, signature.is_some(), &remote.name).map(|who| (who, signature)),
        Err(error) => {
            access.audit_failed_login(user, &remote.name, error.detail().unwrap_or(error.message()));
            Err(error)
        }
    };
    let (principal, signature) = turn.settle(verdict).map_err(Failure::Fatal)?;
    connection.output.authentication(FINAL, signature.unwrap_or_default().as_bytes());
    Ok(principal)
}

/// Sends an Authentication message, and waits for the body of the answer.
async fn ask<S: AsyncRead + AsyncWrite + Unpin>(
    connection: &mut Connection<S>,
    kind: i32,
    data: &str,
) -> Result<Vec<u8>, Failure> {
    connection.output.authentication(kind, data.as_bytes());
    connection.flush().await?;
    loop {
        match connection.input.take_sasl().map_err(Failure::Fatal)? {
            Some(body) => return Ok(body),
            None => connection.read(true, pending()).await?,
        }
    }
}

/// The mechanism and the message in a SASLInitialResponse.
fn initial_response(body: &[u8]) -> Result<(&str, &[u8])> {
    let mut reader = Reader(body);
    let (mechanism, length) = (reader.string()?, reader.int()?);
    match usize::try_from(length) == Ok(reader.0.len()) {
        true => Ok((mechanism, reader.0)),
        false => Err(violation("invalid length of the initial SASL response")),
    }
}
