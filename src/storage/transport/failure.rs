//! Errors of the transport: what happened, to which peer, and whether the request may have been carried out.

use super::frame::Failure;
use crate::{
    base::sqlstate::SqlState,
    error::{Effect, Error},
};
use std::{fmt, time::Duration};

/// The request did not leave this node.
pub(super) fn not_sent(peer: impl fmt::Display, why: impl fmt::Display) -> Error {
    Error::new(SqlState::CONNECTION_FAILURE, format!("cannot reach node {peer}: {why}"))
}

/// The connection broke.
pub(super) fn lost(peer: impl fmt::Display, why: impl fmt::Display) -> Error {
    Error::new(SqlState::CONNECTION_FAILURE, format!("lost the connection to node {peer}: {why}"))
}

/// The same, for a request that was under way: it may have been carried out if it had left.
pub(super) fn under_way(lost: &Error, has_left: bool) -> Error {
    lost.clone().with_effect(if has_left { Effect::Unknown } else { Effect::NotDone })
}

pub(super) fn timed_out(peer: impl fmt::Display, time_to_live: Duration, has_left: bool) -> Error {
    let what = if has_left { "did not answer" } else { "could not be asked" };
    let error = Error::new(SqlState::CONNECTION_FAILURE, format!("node {peer} {what} within {time_to_live:?}"));
    error.with_effect(if has_left { Effect::Unknown } else { Effect::NotDone })
}

pub(super) fn too_long(bytes: usize, max: usize) -> Error {
    Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, format!("{bytes} bytes do not fit in a frame between nodes"))
        .with_detail(format!("A frame holds at most {max} bytes; what is longer is streamed."))
}

pub(super) fn crowded(peer: impl fmt::Display) -> Error {
    Error::new(SqlState::INSUFFICIENT_RESOURCES, format!("too many requests wait for node {peer}"))
}

pub(super) fn closing() -> Error {
    Error::new(SqlState::ADMIN_SHUTDOWN, "this node is being stopped")
}

/// An error as a frame. What is only of use to a client of this node (positions, keys) stays here.
pub(super) fn to_frame(id: u64, error: &Error) -> Failure {
    Failure {
        id,
        state: error.state().as_str().to_owned(),
        message: error.message().to_owned(),
        detail: error.detail().unwrap_or_default().to_owned(),
        hint: error.hint().unwrap_or_default().to_owned(),
        unknown: error.effect() == Effect::Unknown,
    }
}

/// The error that a peer answered with.
pub(super) fn from_frame(failure: &Failure) -> Error {
    let state = SqlState::from_text(&failure.state).unwrap_or(SqlState::INTERNAL_ERROR);
    let mut error = Error::new(state, failure.message.clone());
    if !failure.detail.is_empty() {
        error = error.with_detail(failure.detail.clone());
    }
    if !failure.hint.is_empty() {
        error = error.with_hint(failure.hint.clone());
    }
    error.with_effect(if failure.unknown { Effect::Unknown } else { Effect::NotDone })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_go_there_and_back() {
        let error = Error::new(SqlState::QUERY_CANCELED, "no").with_hint("Try.").with_effect(Effect::Unknown);
        let back = from_frame(&to_frame(1, &error));
        assert_eq!((back.state(), back.message(), back.hint()), (SqlState::QUERY_CANCELED, "no", Some("Try.")));
        assert_eq!((back.effect(), back.detail()), (Effect::Unknown, None));
        let strange = Failure { state: "nonsense".into(), ..Failure::default() };
        assert_eq!(from_frame(&strange).state(), SqlState::INTERNAL_ERROR);
    }
}
