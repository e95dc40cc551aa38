//! Authenticates the requests of drivers, and checks the privileges of those that run no SQL and change no record.

use crate::{
    base::sqlstate::SqlState,
    coordinator::{Coordinator, NamespaceUse, Principal},
    error::{Error, Result},
    server::auth::{Authenticator, Login, Proof, Remote, check_use},
    transport::kv::{self, Call},
};
use std::{cell::RefCell, collections::BTreeMap};
use subtle::ConstantTimeEq;

/// Drivers whose logins are remembered.
const DRIVERS_MAX: usize = 4096;

/// A user and password that were accepted from a driver.
struct Proven {
    user: Vec<u8>,
    password: Vec<u8>,
    login: Login,
}

pub(super) struct Guard {
    authenticator: Authenticator,
    /// By [`kv::Login::driver`]. Showing the same password again needs no turn of the throttle.
    proven: RefCell<BTreeMap<u64, Proven>>,
}

impl Guard {
    pub fn new(authenticator: Authenticator) -> Guard {
        Guard { authenticator, proven: RefCell::default() }
    }

    /// Who makes a request. `certificate` is the name of the driver or router that has sent it.
    pub async fn authenticate(
        &self,
        coordinator: &Coordinator,
        certificate: &str,
        shown: Option<&kv::Login>,
    ) -> Result<Principal> {
        if let Some(principal) = self.recognize(coordinator, shown) {
            return Ok(principal);
        }
        let shown = shown.ok_or_else(|| {
            Error::new(SqlState::INVALID_AUTHORIZATION_SPECIFICATION, "this cluster requires a user and a password")
                .with_hint("Give them to the driver with DriverOptions::with_password.")
        })?;
        Box::pin(self.log_in(coordinator, certificate, shown)).await
    }

    /// The same if no password has to be verified.
    pub fn recognize(&self, coordinator: &Coordinator, shown: Option<&kv::Login>) -> Option<Principal> {
        let Some(shown) = shown else {
            return (!self.authenticator.security.is_required(Some(coordinator))).then(Principal::trusted);
        };
        let all = self.proven.borrow();
        let proven = all.get(&shown.driver)?;
        let is_same = bool::from(proven.user.ct_eq(&shown.user) & proven.password.ct_eq(&shown.password));
        (is_same && self.authenticator.is_current(coordinator, &proven.login)).then(|| proven.login.principal.clone())
    }

    async fn log_in(&self, coordinator: &Coordinator, certificate: &str, shown: &kv::Login) -> Result<Principal> {
        let (Ok(user), Ok(password)) = (str::from_utf8(&shown.user), str::from_utf8(&shown.password)) else {
            return Err(Error::new(SqlState::INVALID_PASSWORD, "the user name or the password is not UTF-8"));
        };
        let login = self
            .authenticator
            .log_in(coordinator, &Remote::driver(certificate), Proof::Password { user, password })
            .await?;
        if shown.driver != 0 {
            let mut proven = self.proven.borrow_mut();
            if proven.len() >= DRIVERS_MAX {
                proven.pop_first();
            }
            proven.insert(shown.driver, Proven { user: user.into(), password: password.into(), login: login.clone() });
        }
        Ok(login.principal)
    }
}

/// Fails with 42501 unless the principal may make the call. The match has no default, so that a new call must be decided here.
pub(super) async fn authorize(
    coordinator: &Coordinator,
    principal: &Principal,
    namespace: &str,
    call: &Call,
) -> Result<()> {
    let check = |wanted| check_use(coordinator, principal, namespace, wanted);
    match call {
        Call::Get(_) | Call::ScanRange(_) | Call::ListByIndex(_) => check(NamespaceUse::Read).await,
        Call::GetForUpdate(_) | Call::GetForShare(_) => check(NamespaceUse::Lock).await,
        // A map's bounds are keys, but whoever may use a namespace at all needs them to find its nodes.
        Call::GetPartitionMap(_) | Call::UpdatePartitionMap(_) | Call::UpdateHashRing(_) => {
            let may = |wanted| coordinator.access().check_namespace(principal, namespace, wanted).is_ok();
            let outcome = check(NamespaceUse::Read).await;
            if outcome.is_err() && (may(NamespaceUse::Write) || may(NamespaceUse::Delete)) { Ok(()) } else { outcome }
        }
        // Checked by `check_change` once the change is decoded.
        Call::Put(_) | Call::Delete(_) | Call::ApplyCrdt(_) => Ok(()),
        // Checked in `batch.rs`, by the kinds of their items.
        Call::GetBatch(_) | Call::WriteBatch(_) => Err(Error::internal("a batch was taken for a single call")),
        // The session checks each statement.
        Call::Execute(_) | Call::ExecuteDdl(_) => Ok(()),
        Call::GetRow(_) | Call::PutRow(_) | Call::DeleteRow(_) | Call::ListRows(_) => Ok(()),
        Call::BeginTransaction(_) | Call::BeginSharedTransaction(_) => Ok(()),
        Call::Ping(_) | Call::CommitTransaction(_) | Call::AbortTransaction(_) => Ok(()),
    }
}
