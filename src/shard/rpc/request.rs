//! Calls and replies of any family, as they travel. Only the router and the dispatcher see these enums.

use super::calls::{
    ControlReply, ControlRequest, CoreReply, CoreRequest, FragmentCall, FragmentReply, MultiReply, MultiRequest,
    TabletReply, TabletRequest,
};
use crate::{
    base::{ids::TransactionId, time::Timestamp},
    error::{Effect, Error, Result},
    tablet::{Call, Family},
};
use std::time::Duration;

/// A family that the router can deliver.
pub trait Routed: Family {
    /// Wraps the family's enum.
    fn into_request(self) -> Request;

    /// Unwraps the family's reply. `None` if it is of another family.
    fn reply(response: Response) -> Option<Self::Reply>;
}

/// A family that is addressed to a tablet.
pub trait ToTablet: Routed {}

impl ToTablet for TabletRequest {}
impl ToTablet for FragmentCall {}
impl ToTablet for ControlRequest {}
impl ToTablet for MultiRequest {}

macro_rules! families {
    ($($name:ident($request:ident, $reply:ident),)*) => {
        /// A call of any family.
        pub enum Request {
            $($name($request),)*
        }

        /// The reply to a call of any family.
        #[derive(Debug)]
        pub enum Response {
            $($name($reply),)*
        }

        $(impl Routed for $request {
            #[inline]
            fn into_request(self) -> Request {
                Request::$name(self)
            }

            #[inline]
            fn reply(response: Response) -> Option<$reply> {
                if let Response::$name(reply) = response { Some(reply) } else { None }
            }
        })*

        impl Request {
            pub(super) fn is_idempotent(&self) -> bool {
                match self {
                    $(Request::$name(request) => request.is_idempotent(),)*
                }
            }

            pub(super) fn copy_for_retry(&self) -> Option<Request> {
                match self {
                    $(Request::$name(request) => request.copy_for_retry().map(Request::$name),)*
                }
            }
        }
    };
}

families! {
    Tablet(TabletRequest, TabletReply),
    Fragment(FragmentCall, FragmentReply),
    Control(ControlRequest, ControlReply),
    Core(CoreRequest, CoreReply),
    Multi(MultiRequest, MultiReply),
}

impl Request {
    /// Wraps a call.
    #[inline]
    pub fn of<C: Call<Family: Routed>>(call: C) -> Request {
        call.into_family().into_request()
    }

    /// The latest timestamp that the call reads at, or that names a transaction which no later leader may accept.
    pub fn timestamp(&self) -> Timestamp {
        match self {
            Request::Tablet(request) => request.timestamp(),
            Request::Fragment(FragmentCall::ValidateReads(call)) => call.to,
            Request::Fragment(FragmentCall::ValidateCommit(call)) => call.to,
            Request::Fragment(FragmentCall::ValidateFirstRows(call)) => call.to,
            Request::Fragment(FragmentCall::ChangeByProgram(call)) => {
                call.writer.view.snapshot.max(Timestamp(call.writer.transaction.0))
            }
            Request::Fragment(FragmentCall::ChangeBatch(call)) => {
                let writer = call.parts.first().map(|part| &part.writer);
                writer.map_or(Timestamp::MIN, |writer| writer.view.snapshot.max(Timestamp(writer.transaction.0)))
            }
            Request::Fragment(FragmentCall::CommitByProgram(call)) => call.clock,
            Request::Fragment(FragmentCall::ClaimRow(call)) => call.snapshot,
            Request::Fragment(FragmentCall::ReadShort(call)) => call.request.time(),
            Request::Fragment(FragmentCall::Probe(call)) => call.view.snapshot,
            Request::Control(_) | Request::Core(_) | Request::Multi(_) => Timestamp::MIN,
        }
    }

    /// Whether the sender's node must have an epoch. The calls that resolve a transaction in doubt use only the participants'
    /// timestamps, and a restarted node cannot load the catalog while a change of it is in doubt.
    pub(super) fn needs_epoch(&self) -> bool {
        use TabletRequest::{Decide, Forget, GetOutcome};
        self.writer().is_some()
            || !matches!(self, Request::Control(_) | Request::Tablet(GetOutcome(_) | Decide(_) | Forget(_)))
    }

    /// The transaction that the call begins to write or lock for.
    pub(super) fn writer(&self) -> Option<TransactionId> {
        match self {
            Request::Tablet(TabletRequest::BufferWrites(call)) => Some(call.transaction),
            Request::Tablet(TabletRequest::TryWrites(call)) => Some(call.transaction),
            Request::Tablet(TabletRequest::PrepareWrites(call)) => Some(call.transaction),
            Request::Tablet(TabletRequest::Load(call)) => Some(call.transaction),
            Request::Tablet(TabletRequest::LockKeys(call)) => Some(call.transaction),
            Request::Control(ControlRequest::FenceTablets(call)) => Some(call.transaction),
            Request::Fragment(FragmentCall::ChangeBatch(call)) => {
                call.parts.first().map(|part| part.writer.transaction)
            }
            Request::Fragment(FragmentCall::ChangeByProgram(call)) => Some(call.writer.transaction),
            _ => None,
        }
    }

    /// The transaction that is open on the tablet once the call has succeeded.
    pub(super) fn opens(&self) -> Option<TransactionId> {
        match self {
            Request::Tablet(TabletRequest::BufferWrites(call)) => Some(call.transaction),
            Request::Tablet(TabletRequest::TryWrites(call)) => Some(call.transaction),
            Request::Tablet(TabletRequest::Load(call)) => Some(call.transaction),
            Request::Tablet(TabletRequest::LockKeys(call)) => Some(call.transaction),
            Request::Fragment(FragmentCall::ChangeByProgram(call)) => Some(call.writer.transaction),
            _ => None,
        }
    }

    /// Whether the search for a leader goes on after each route has refused. A change that commits in its call cannot be cancelled, so
    /// its statement waits in a transaction instead.
    pub(super) fn awaits_election(&self) -> bool {
        !matches!(
            self,
            Request::Fragment(FragmentCall::CommitByProgram(_) | FragmentCall::ClaimRow(_))
                | Request::Tablet(TabletRequest::CommitChild(_))
        )
    }

    /// How long the call may wait for other transactions.
    pub(super) fn lock_timeout(&self) -> Duration {
        let timeout = match self {
            Request::Tablet(request) => request.lock_timeout(),
            Request::Control(
                ControlRequest::DrainWriters(_) | ControlRequest::FenceTablets(_) | ControlRequest::AwaitWriters(_),
            ) => None,
            Request::Fragment(FragmentCall::ChangeByProgram(call)) => call.writer.lock_timeout,
            Request::Fragment(FragmentCall::ChangeBatch(call)) => {
                call.parts.first().and_then(|it| it.writer.lock_timeout)
            }
            _ => Some(Duration::ZERO),
        };
        timeout.unwrap_or(Duration::MAX)
    }

    /// Whether the receiver should run the call up to its first wait before it spawns a task.
    #[inline]
    pub(crate) fn seldom_waits(&self) -> bool {
        use TabletRequest::{BufferWrites, GetMany, GetVouched, LockKeys, TryWrites};
        matches!(
            self,
            Request::Fragment(_)
                | Request::Core(CoreRequest::ReadKeys(_))
                | Request::Control(ControlRequest::AllocateEpochWith(_) | ControlRequest::DrawSequence(_))
                | Request::Tablet(BufferWrites(_) | TryWrites(_) | LockKeys(_) | GetMany(_) | GetVouched(_))
        )
    }

    /// Whether the call has a field without an encoding.
    pub(super) fn is_node_local(&self) -> bool {
        matches!(self, Request::Core(CoreRequest::HoldFiles(_)))
    }
}

impl Response {
    /// Unwraps the reply to a call of type `C`.
    #[inline]
    pub fn into_reply<C: Call<Family: Routed>>(self) -> Result<C::Reply> {
        <C::Family as Routed>::reply(self).and_then(C::reply).ok_or_else(|| mismatch(std::any::type_name::<C>()))
    }
}

#[cold]
fn mismatch(call: &str) -> Error {
    Error::internal(format!("{call} got the reply of another call")).with_effect(Effect::Unknown)
}
