//! Checks names, passwords and tokens for one listener of one core.

use super::{
    Remote, Security,
    throttle::Limit,
    token::{LIFETIME_SECONDS, Token},
};
use crate::{
    base::sqlstate::SqlState,
    coordinator::{ADMINISTRATOR_NAME, Coordinator, Principal, TokenId},
    env::Env,
    error::{Error, Result},
};
use ring::hmac;
use std::{
    cell::{OnceCell, RefCell},
    collections::BTreeMap,
    time::Duration,
};

/// How long an attempt waits for its turn before it is refused.
const WAIT_MAX: Duration = Duration::from_secs(2);
/// Logins that are remembered, so that a request need not hash its password.
const LOGINS_MAX: usize = 4096;
/// A user name with its password, or a token.
const PROOF_BYTES_MAX: usize = 8 << 10;

/// What a client shows with a request.
#[derive(Clone, Copy)]
pub(in crate::server) enum Proof<'a> {
    Password { user: &'a str, password: &'a str },
    Token(&'a [u8]),
}

impl Proof<'_> {
    /// Whether it may name a role other than the administrator. Another program's bearer token names no role.
    pub fn may_name_other_role(self) -> bool {
        match self {
            Proof::Password { user, .. } => user != ADMINISTRATOR_NAME,
            Proof::Token(text) => Token::parse(text).is_some_and(|token| token.user != ADMINISTRATOR_NAME),
        }
    }
}

/// A proof that was accepted. It holds for as long as [`Authenticator::is_current`] says.
#[derive(Clone)]
pub(in crate::server) struct Login {
    pub principal: Principal,
    token: Option<TokenId>,
}

pub(in crate::server) struct Authenticator {
    env: Env,
    pub security: Security,
    /// By keyed hash of the proof, so that neither memory nor the time of a lookup tells a password.
    logins: RefCell<BTreeMap<Vec<u8>, Login>>,
    key: OnceCell<hmac::Key>,
}

impl Authenticator {
    pub fn new(env: &Env, security: Security) -> Authenticator {
        Authenticator { env: env.clone(), security, logins: RefCell::default(), key: OnceCell::new() }
    }

    /// Logs a client of a node without passwords in by its name, or fails with 28000. `None`: a password must be checked.
    ///
    /// A secret that a client has sent is compared with its role's password, if that has one. It keeps nobody out, since the
    /// client could send none. But a client that is told of no error would take a wrong password for the right one.
    pub async fn trust(
        &self,
        coordinator: &Coordinator,
        remote: &Remote,
        user: &str,
        has_secret: bool,
    ) -> Result<Option<Principal>> {
        let is_required = || self.security.is_required(Some(coordinator));
        // A role that this node has missed would pass for the administrator.
        if user != ADMINISTRATOR_NAME && !is_required() {
            coordinator.access().refresh().await;
        }
        if is_required() { Ok(None) } else { coordinator.access().trust(user, has_secret, &remote.name) }
    }

    /// Fails with 28P01 or 28000 if the proof is not accepted, and with 53300 after too many failures.
    pub async fn log_in(&self, coordinator: &Coordinator, remote: &Remote, proof: Proof<'_>) -> Result<Login> {
        let access = coordinator.access();
        let (user, secret, token) = match proof {
            Proof::Password { user, password } => (user.to_owned(), password.as_bytes(), None),
            Proof::Token(text) => {
                match Token::parse(text).filter(|token| self.is_live(coordinator, &token.user, token.id)) {
                    Some(token) => (token.user.clone(), text, Some(token)),
                    None => return Err(bad_token()),
                }
            }
        };
        if user.len() + secret.len() > PROOF_BYTES_MAX {
            return Err(Error::new(SqlState::INVALID_PASSWORD, "the user name or the password is too long"));
        }
        if let Some(principal) = self.trust(coordinator, remote, &user, !secret.is_empty()).await? {
            return Ok(Login { principal, token: None });
        }
        let key = self.hash(token.is_some(), &user, secret);
        let known = || {
            let login = self.logins.borrow().get(&key).filter(|login| self.is_current(coordinator, login)).cloned()?;
            Some(Login { principal: login.principal.at(&remote.name), ..login })
        };
        // The cache is asked within the turn too, or a slow answer would tell a wrong guess for free.
        let turn = self.take_turn(coordinator, remote, &user).await?;
        if let Some(login) = known() {
            return Ok(login);
        }
        let verify = || match (&token, proof) {
            (_, Proof::Password { password, .. }) => access.log_in_with_password(&user, password, &remote.name),
            (token, Proof::Token(_)) => {
                let credentials = access.credentials(&user);
                let is_proven = token.as_ref().is_some_and(|token| token.proves(&credentials.verifier));
                access.log_in(&credentials, is_proven, &remote.name).map_err(|_| bad_token())
            }
        };
        let principal = match turn.settle(verify()) {
            Ok(principal) => principal,
            // This node may have missed a new role or password. The attempt is counted already.
            Err(error) if !has_newer_catalog(coordinator).await => return Err(error),
            Err(_) => verify()?,
        };
        let (login, mut logins) = (Login { principal, token: token.map(|token| token.id) }, self.logins.borrow_mut());
        if logins.len() >= LOGINS_MAX {
            logins.pop_first();
        }
        logins.insert(key, login.clone());
        Ok(login)
    }

    /// Whether a login still holds: its role and password are unchanged, and its token has not ended.
    #[inline]
    pub fn is_current(&self, coordinator: &Coordinator, login: &Login) -> bool {
        login.token.is_none_or(|token| self.is_live(coordinator, login.principal.name(), token))
            && coordinator.access().is_current(&login.principal)
    }

    /// Waits until the client may try a password. Nothing may be awaited between this and [`Turn::settle`], or concurrent
    /// attempts would all pass before the first one is counted.
    pub async fn take_turn<'a>(
        &'a self,
        coordinator: &Coordinator,
        remote: &'a Remote,
        user: &str,
    ) -> Result<Turn<'a>> {
        let limits = Limit::of_login(user);
        if self.wait(remote, &limits).await {
            return Ok(Turn { authenticator: self, remote, limits });
        }
        coordinator.access().audit_failed_login(user, &remote.name, "too many failed attempts");
        Err(Error::new(SqlState::TOO_MANY_CONNECTIONS, "too many failed logins from this address")
            .with_hint("Correct the password, and try again in a few seconds."))
    }

    /// Whether a cancel request is carried out. It cannot be told whether its key was right, so every one counts.
    pub async fn may_cancel(&self, remote: &Remote) -> bool {
        let may = self.wait(remote, &[Limit::Cancels]).await;
        if may {
            self.security.0.throttle.charge(remote, &[Limit::Cancels], self.env.now());
        }
        may
    }

    /// A bearer token for a password that has just been accepted.
    pub fn issue_token(&self, coordinator: &Coordinator, user: &str, password: &str) -> Result<String> {
        let id = (self.seconds() + LIFETIME_SECONDS, self.random());
        Token::issue(user, password, &coordinator.access().credentials(user).verifier, id)
            .ok_or_else(|| Error::internal("cannot make a token"))
    }

    /// Has all nodes refuse a login's token from now on. `false` if it has none.
    pub async fn log_out(&self, coordinator: &Coordinator, login: &Login) -> Result<bool> {
        let Some(token) = login.token else { return Ok(false) };
        // The clock of another node may be behind.
        let expired_before = self.seconds().saturating_sub(LIFETIME_SECONDS);
        coordinator.access().log_out(login.principal.role(), token, expired_before).await.map(|()| true)
    }

    pub fn random<const N: usize>(&self) -> [u8; N] {
        let mut bytes = [0; N];
        self.env.fill_random(&mut bytes);
        bytes
    }

    /// `false` if there is no turn in time.
    async fn wait(&self, remote: &Remote, limits: &[Limit]) -> bool {
        let deadline = self.env.now() + WAIT_MAX;
        loop {
            let now = self.env.now();
            match self.security.0.throttle.delay(remote, limits, now) {
                Duration::ZERO => return true,
                delay if now + delay > deadline => return false,
                delay => self.env.sleep(delay).await,
            }
        }
    }

    fn hash(&self, is_token: bool, user: &str, secret: &[u8]) -> Vec<u8> {
        let key = self.key.get_or_init(|| hmac::Key::new(hmac::HMAC_SHA256, &self.random::<32>()));
        let mut context = hmac::Context::with_key(key);
        for part in [&[u8::from(is_token)][..], &user.len().to_le_bytes(), user.as_bytes(), secret] {
            context.update(part);
        }
        context.sign().as_ref().to_vec()
    }

    fn is_live(&self, coordinator: &Coordinator, user: &str, token: TokenId) -> bool {
        self.seconds() < token.0 && !coordinator.access().has_logged_out(user, token)
    }

    fn seconds(&self) -> u64 {
        u64::try_from(self.env.wall_micros() / 1_000_000).unwrap_or(0)
    }
}

/// The right to compare one password.
pub(in crate::server) struct Turn<'a> {
    authenticator: &'a Authenticator,
    remote: &'a Remote,
    limits: [Limit; 2],
}

impl Turn<'_> {
    /// Counts the outcome if it is a failure.
    pub fn settle<T>(self, outcome: Result<T>) -> Result<T> {
        let Authenticator { env, security, .. } = self.authenticator;
        outcome.inspect_err(|_| security.0.throttle.charge(self.remote, &self.limits, env.now()))
    }
}

/// Fetches the catalog, and says whether it has changed.
async fn has_newer_catalog(coordinator: &Coordinator) -> bool {
    let version = coordinator.shard().catalog().version();
    coordinator.access().refresh().await;
    coordinator.shard().catalog().version() != version
}

fn bad_token() -> Error {
    Error::new(SqlState::INVALID_PASSWORD, "the token is not valid")
        .with_hint("It may have expired, or its role's password may have changed. POST /login gives a new one.")
}
