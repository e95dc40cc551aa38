//! Authentication, for all listeners. Roles, privileges and the audit log are the coordinator's.
//!
//! [`Security`] is what the cores of a node share: whether credentials are required, the certificate, and the counts of failed
//! logins. Each listener has an [`Authenticator`], which turns names, passwords and tokens into principals.
//!
//! Invariants: once credentials are required they stay required; a password is compared only in a turn that [`throttle`] has
//! granted, unless the same client has already proven that very password; secrets are compared in constant time.

mod authenticator;
mod records;
mod remote;
pub(super) mod scram;
mod throttle;
mod token;

pub(super) use authenticator::{Authenticator, Login, Proof};
pub(super) use records::{check_change, check_use};
pub(super) use remote::{Remote, Stranger, Strangers};
pub(super) use token::LIFETIME_SECONDS as TOKEN_SECONDS;

use super::Tls;
use crate::{
    base::sqlstate::SqlState,
    coordinator::Coordinator,
    error::{Error, Result},
    transport::Reloadable,
};
use std::{
    fmt,
    net::SocketAddr,
    sync::{
        Arc, Mutex, MutexGuard, OnceLock, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
};
use subtle::ConstantTimeEq;

/// Makes or reads the files of a node that has credentials, and installs what is in them.
type Provision = Box<dyn Fn(&Security) -> Result<()> + Send>;

/// The security state of a node. Clones share it. The default requires no credentials until the catalog does.
#[derive(Clone, Default)]
pub struct Security(Arc<Shared>);

#[derive(Default)]
struct Shared {
    is_required: AtomicBool,
    /// `None` once it has succeeded.
    provision: Mutex<Option<Provision>>,
    tls: OnceLock<Reloadable<Tls>>,
    control_token: OnceLock<String>,
    throttle: throttle::Throttle,
}

impl Security {
    /// `provision` runs as soon as the node is known to have credentials, which may be while it serves.
    pub fn new(provision: impl Fn(&Security) -> Result<()> + Send + 'static) -> Security {
        Security(Arc::new(Shared { provision: Mutex::new(Some(Box::new(provision))), ..Shared::default() }))
    }

    /// Serves nobody without credentials from now on, whatever the catalog says.
    pub fn require(&self) {
        self.0.is_required.store(true, Ordering::Release);
    }

    /// Provisions the node, unless that is done, and requires credentials even if it fails.
    pub fn enable(&self) -> Result<()> {
        let mut provision = lock(&self.0.provision);
        let outcome = provision.as_ref().map_or(Ok(()), |provision| provision(self));
        provision.take_if(|_| outcome.is_ok());
        self.require();
        outcome
    }

    /// Whether [`Security::enable`] has nothing left to do.
    pub fn is_provisioned(&self) -> bool {
        lock(&self.0.provision).is_none()
    }

    /// Whether clients must authenticate. `coordinator` is `None` while the catalog is not known.
    #[inline]
    pub fn is_required(&self, coordinator: Option<&Coordinator>) -> bool {
        self.0.is_required.load(Ordering::Acquire)
            || (coordinator.is_some_and(|coordinator| coordinator.access().is_enabled()) && self.enable_late())
    }

    #[cold]
    fn enable_late(&self) -> bool {
        if let Err(error) = self.enable() {
            tracing::warn!("a password was set, but TLS is not available yet: {error}");
        }
        true
    }

    /// Installs the certificate that `load` gives, unless there is one.
    pub fn provide_tls(&self, load: impl FnOnce() -> Result<Reloadable<Tls>>) -> Result<()> {
        if self.0.tls.get().is_none() {
            let loaded = load()?;
            self.0.tls.get_or_init(|| loaded);
        }
        Ok(())
    }

    /// Installs the bearer token that makes its holder an administrator of this node.
    pub fn provide_control_token(&self, token: String) {
        self.0.control_token.get_or_init(|| token);
    }

    /// The certificate for a new connection.
    pub(super) fn tls(&self) -> Option<Arc<Tls>> {
        self.0.tls.get().map(Reloadable::current)
    }

    pub(super) fn is_control_token(&self, token: &[u8]) -> bool {
        self.0.control_token.get().is_some_and(|own| own.as_bytes().ct_eq(token).into())
    }

    /// Refuses an address that other machines can reach, unless their clients must authenticate.
    pub(super) fn check_address(&self, address: SocketAddr) -> Result<()> {
        if address.ip().is_loopback() || self.is_required(None) {
            return Ok(());
        }
        Err(Error::new(SqlState::CONFIG_FILE_ERROR, format!("cannot listen on {address} without credentials"))
            .with_hint("Set DISTDB_PASSWORD or DISTDB_PASSWORD_FILE."))
    }
}

impl fmt::Debug for Security {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Security").field("is_required", &self.0.is_required).finish_non_exhaustive()
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    // No change of these values can panic half-way.
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
