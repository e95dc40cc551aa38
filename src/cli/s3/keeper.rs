//! The credentials that the requests of a command share, and when they are renewed.

use super::provider::{Provider, describe};
use crate::{Result, env};
use reqsign_aws_v4::Credential;
use rusty_s3::Credentials;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// The instance metadata service has the next credentials so long before the old ones expire.
const MARGIN_SECONDS: u64 = 5 * 60;
/// Credentials that have expired by this machine's clock may still be accepted. Their source is then asked at this interval.
const OVERDUE_SECONDS: u64 = 60;

#[derive(Clone)]
pub(super) struct Held {
    pub credentials: Arc<Credentials>,
    /// In seconds since the Unix epoch, if the source has said it.
    pub expires: Option<u64>,
    renew_at: Option<u64>,
    /// Counts the renewals, also those that have failed.
    renewals: u64,
    /// Why the last one has failed.
    failure: Option<String>,
}

impl Held {
    fn new(credential: Credential) -> Held {
        let Credential { access_key_id, secret_access_key, session_token, expires_in } = credential;
        let credentials = Arc::new(match session_token.filter(|token| !token.is_empty()) {
            Some(token) => Credentials::new_with_token(access_key_id, secret_access_key, token),
            None => Credentials::new(access_key_id, secret_access_key),
        });
        let expires = expires_in.map(|time| time.as_second().max(0).unsigned_abs());
        Held { credentials, expires, renew_at: expires.map(next_renewal), renewals: 0, failure: None }
    }
}

/// Within the margin, each try leaves half of the remaining time for the next.
fn next_renewal(expires: u64) -> u64 {
    let now = env::wall_seconds();
    now + match expires.saturating_sub(now) {
        0 => OVERDUE_SECONDS,
        left => left.saturating_sub(MARGIN_SECONDS).max(left.div_ceil(2)),
    }
}

pub(super) struct Keeper {
    pub provider: Provider,
    /// Stays locked during a renewal, so that one serves all requests in flight.
    held: Mutex<Held>,
}

impl Keeper {
    pub fn new(provider: Provider) -> Result<Keeper> {
        Ok(Keeper { held: Mutex::new(Held::new(provider.first()?)), provider })
    }

    fn lock(&self) -> MutexGuard<'_, Held> {
        self.held.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The credentials for the next request. While the source fails they are the old ones, and the server judges them.
    pub fn current(&self) -> Held {
        let mut held = self.lock();
        if held.renew_at.is_some_and(|time| time <= env::wall_seconds()) {
            self.fetch(&mut held);
        }
        held.clone()
    }

    /// Asks the source, unless another request has done so since `refused` was current. Returns whether there are others now.
    pub fn renew(&self, refused: &Held) -> Result<bool, String> {
        let mut held = self.lock();
        if held.renewals == refused.renewals {
            self.fetch(&mut held);
        }
        match &held.failure {
            Some(why) if held.credentials == refused.credentials => Err(why.clone()),
            _ => Ok(held.credentials != refused.credentials),
        }
    }

    fn fetch(&self, held: &mut Held) {
        let renewals = held.renewals + 1;
        *held = match self.provider.fetch() {
            Ok(credential) => Held { renewals, ..Held::new(credential) },
            Err(error) => {
                let (renew_at, failure) = (held.expires.map(next_renewal), Some(describe(&error)));
                Held { renew_at, renewals, failure, ..held.clone() }
            }
        };
    }
}
