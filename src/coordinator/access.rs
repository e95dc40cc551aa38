//! Authentication and authorisation for the listeners: logins, and the checks of requests that are not SQL.
//!
//! Every answer comes from this core's catalog, so a change of roles or grants holds from the next request on.

use super::{
    Coordinator, TableName,
    jobs::{change_catalog, change_metadata},
    key_value::namespace_table,
    state::{
        access::{
            audit::{AuditEvent, AuditKind},
            identity::{Principal, User},
        },
        connection::UNIX_TO_2000_MICROS,
    },
};
use crate::{
    base::{boxed::boxed, features::Feature, ids::RoleId, sqlstate::SqlState, text::shorten},
    catalog::{ADMINISTRATOR_NAME, Catalog, Object, Privileges, Role, Table, TokenId, Verifier},
    error::{Error, Result},
    sql::{access::password_verifier, names::cut},
};
use std::{sync::Arc, time::Duration};

/// How long the first password is tried to be stored, and the pause between two attempts.
const INITIALIZE_TIME_MAX: Duration = Duration::from_secs(60);
const INITIALIZE_PAUSE: Duration = Duration::from_millis(200);

/// What a key-value call does with a namespace.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NamespaceUse {
    Read,
    /// A read for update.
    Lock,
    Write,
    Delete,
}

/// What a client's proof is checked against.
#[derive(Clone, Debug)]
pub struct Credentials {
    /// A decoy if the user does not exist or has no password.
    pub verifier: Verifier,
    user: String,
}

/// Access control, as one core sees it.
#[derive(Clone, Copy)]
pub struct Access<'a>(pub(super) &'a Coordinator);

impl Access<'_> {
    fn with_catalog<T>(self, look: impl FnOnce(&Catalog) -> T) -> T {
        self.0.shard().transactions().with_catalog(look)
    }

    /// Whether clients must log in. Once true, it stays true.
    pub fn is_enabled(self) -> bool {
        self.with_catalog(|catalog| catalog.roles().require_authentication())
    }

    /// Fetches changes of roles that this node has missed, as far as the system tablet answers.
    pub async fn refresh(self) {
        self.0.shard().control().try_refresh_catalog().await;
    }

    /// Gives the administrator a password unless it has one, and says whether it did. All nodes may call it at once.
    pub async fn initialize_password(self, password: &str) -> Result<bool> {
        if self.is_enabled() {
            return Ok(false);
        }
        let (core, env, mut salt) = (&self.0.0, self.0.shard().env(), [0; Verifier::SALT_BYTES]);
        env.fill_random(&mut salt);
        let empty = || Error::new(SqlState::INVALID_PARAMETER_VALUE, "the administrator's password is empty");
        let verifier = password_verifier(password, &salt)?.ok_or_else(empty)?;
        let set = |catalog: &mut Catalog| {
            let is_first = !catalog.roles().require_authentication();
            if is_first {
                catalog.roles_mut().edit(RoleId::ADMINISTRATOR, |role| role.verifier = Some(verifier.clone()));
            }
            Ok(is_first)
        };
        let deadline = env.now() + INITIALIZE_TIME_MAX;
        loop {
            // Setting it twice changes nothing, so even an attempt with an unknown outcome can be repeated.
            match change_catalog(core, set).await {
                Ok(is_first) => {
                    if is_first {
                        self.audit(&Principal::trusted(), AuditKind::Ddl, "the administrator's first password is set");
                    }
                    return Ok(is_first);
                }
                Err(error) if core.stopping.get() || env.now() >= deadline => return Err(error),
                Err(error) => tracing::debug!(%error, "the administrator's password is not stored yet"),
            }
            env.sleep(INITIALIZE_PAUSE).await;
        }
    }

    /// The credentials of any name. They do not show whether the user exists.
    pub fn credentials(self, user: &str) -> Credentials {
        self.with_catalog(|catalog| {
            let decoy = match catalog.roles().administrator_verifier() {
                Some(secret) => secret.decoy_for(user),
                None => Verifier::derive(ADMINISTRATOR_NAME, &[], 1).decoy_for(user),
            };
            let stored = catalog.roles().named(user).and_then(|role| role.verifier.clone());
            Credentials { verifier: stored.unwrap_or(decoy), user: user.into() }
        })
    }

    /// Ends a login, and records it. `is_proven`: the client knows the password of the credentials.
    pub fn log_in(self, credentials: &Credentials, is_proven: bool, remote: &str) -> Result<Principal> {
        let user = &credentials.user;
        let found = self.with_catalog(|catalog| match catalog.roles().named(user) {
            None => Err(Refusal::Unknown),
            Some(role) => self.refusal(role, is_proven.then_some(&credentials.verifier)).map_or(Ok(role.id), Err),
        });
        let role = found.map_err(|refusal| {
            self.audit_failed_login(user, remote, refusal.reason());
            refusal.error(user)
        })?;
        let principal = principal_of(role, credentials, remote);
        self.audit(&principal, AuditKind::Login, "");
        Ok(principal)
    }

    /// The same for a client that has sent its password. It takes a millisecond or more.
    pub fn log_in_with_password(self, user: &str, password: &str, remote: &str) -> Result<Principal> {
        let credentials = self.credentials(user);
        self.log_in(&credentials, credentials.verifier.matches(password), remote)
    }

    /// Logs a client in by its name alone, for a node without passwords. A name that is no role means the administrator.
    /// `None` if the client has sent a secret and the role has a password, so that the two must be compared.
    pub fn trust(self, user: &str, has_secret: bool, remote: &str) -> Result<Option<Principal>> {
        // CREATE ROLE has cut a long name in the same way.
        let name = cut(user.into());
        self.with_catalog(|catalog| {
            let (role, verifier) = match catalog.roles().named(&name) {
                Some(role) if has_secret && role.verifier.is_some() => return Ok(None),
                Some(role) if !role.can_log_in => return Err(Refusal::NoLogin.error(&name)),
                Some(role) => (role.id, role.verifier.clone()),
                None => (RoleId::ADMINISTRATOR, None),
            };
            Ok(Some(Principal(Some(Arc::new(User { role, name, remote: remote.into(), verifier, is_proven: false })))))
        })
    }

    /// The user of a token that an earlier login has got, if that login is still valid. Nothing is recorded.
    pub fn resume(self, credentials: &Credentials, remote: &str) -> Option<Principal> {
        let role = self.with_catalog(|catalog| catalog.roles().named(&credentials.user).map(|role| role.id))?;
        Some(principal_of(role, credentials, remote)).filter(|principal| self.is_current(principal))
    }

    /// Has all nodes refuse a token from now on. Tokens that have expired before `expired_before` are forgotten.
    pub async fn log_out(self, role: RoleId, token: TokenId, expired_before: u64) -> Result<()> {
        self.0.shard().router().require_feature(Feature::CorrectedResults)?;
        let end = |catalog: &mut Catalog| catalog.roles_mut().edit(role, |role| role.log_out(token, expired_before));
        boxed(change_metadata(&self.0.0, end)).await
    }

    /// Whether a user's token was logged out.
    pub fn has_logged_out(self, user: &str, token: TokenId) -> bool {
        self.with_catalog(|catalog| catalog.roles().named(user).is_some_and(|role| role.has_logged_out(token)))
    }

    /// Whether the same name and password would give the same role again.
    pub fn is_current(self, principal: &Principal) -> bool {
        let Some(user) = &principal.0 else { return !self.is_enabled() };
        self.with_catalog(|catalog| match catalog.roles().named(&user.name) {
            _ if !user.is_proven && catalog.roles().require_authentication() => false,
            None => user.role == RoleId::ADMINISTRATOR,
            Some(role) if role.id != user.role => false,
            Some(role) if user.is_proven => self.refusal(role, user.verifier.as_ref()).is_none(),
            Some(role) => role.can_log_in && role.verifier == user.verifier,
        })
    }

    fn refusal(self, role: &Role, proven: Option<&Verifier>) -> Option<Refusal> {
        let now = || self.0.shard().env().wall_micros() - UNIX_TO_2000_MICROS;
        match &role.verifier {
            None => Some(Refusal::NoPassword),
            Some(stored) if proven != Some(stored) => Some(Refusal::WrongPassword),
            Some(_) if role.valid_until.is_some_and(|until| until < now()) => Some(Refusal::Expired),
            Some(_) => (!role.can_log_in).then_some(Refusal::NoLogin),
        }
    }

    /// Whether it is a superuser.
    #[inline]
    pub fn is_administrator(self, principal: &Principal) -> bool {
        principal.0.is_none() || self.with_catalog(|catalog| catalog.roles().is_superuser(principal.role()))
    }

    /// Fails with 42501 unless it is a superuser.
    pub fn check_administrator(self, principal: &Principal, action: &str) -> Result<()> {
        self.check(principal, |_, _| {
            let message = format!("permission denied: {action} needs an administrator");
            Err(Error::new(SqlState::INSUFFICIENT_PRIVILEGE, message).with_hint("Log in as a role with SUPERUSER."))
        })
    }

    /// Fails with 42501 unless it has the privileges that SQL would need for the same use of the namespace's table.
    #[inline]
    pub fn check_namespace(self, principal: &Principal, namespace: &str, purpose: NamespaceUse) -> Result<()> {
        let privileges = match purpose {
            NamespaceUse::Read => Privileges::SELECT,
            NamespaceUse::Lock => Privileges::SELECT | Privileges::UPDATE,
            NamespaceUse::Write => Privileges::INSERT | Privileges::UPDATE,
            NamespaceUse::Delete => Privileges::DELETE,
        };
        self.check(principal, |catalog, role| require(catalog, role, namespace_table(catalog, namespace)?, privileges))
    }

    /// Fails with 25006 if its SQL sessions in the namespace's database would begin read-only.
    pub fn check_writable(self, principal: &Principal, namespace: &str) -> Result<()> {
        if !self.with_catalog(|catalog| is_read_only(catalog, principal.role(), namespace)) {
            return Ok(());
        }
        Err(Error::new(
            SqlState::READ_ONLY_SQL_TRANSACTION,
            "cannot change or lock a record in a read-only transaction",
        )
        .with_hint("Reset default_transaction_read_only with ALTER ROLE, ALTER DATABASE or ALTER SYSTEM."))
    }

    /// Fails with 42501 unless it has these privileges on a table.
    pub async fn check_table(self, principal: &Principal, name: &TableName, privileges: Privileges) -> Result<()> {
        if !self.is_administrator(principal) {
            self.refresh().await;
        }
        self.check(principal, |catalog, role| require(catalog, role, &*name.resolve(catalog)?, privileges))
    }

    /// Fails with 42501 unless it owns a table or its database, as ANALYZE requires.
    pub async fn check_table_owner(self, principal: &Principal, name: &TableName) -> Result<()> {
        self.check_table(principal, name, Privileges::NONE).await?;
        self.check(principal, |catalog, role| {
            let table = Object::Table(name.resolve(catalog)?.id);
            let owns_database = catalog.ancestry(table).last().is_some_and(|it| catalog.is_owned_by(it, role));
            if owns_database { Ok(()) } else { catalog.require_maintainer(role, name.resolve(catalog)?.id) }
        })
    }

    /// Applies a rule to all but superusers, and records a denial.
    #[inline]
    fn check(self, principal: &Principal, rule: impl FnOnce(&Catalog, RoleId) -> Result<()>) -> Result<()> {
        if self.is_administrator(principal) {
            return Ok(());
        }
        self.with_catalog(|catalog| rule(catalog, principal.role())).inspect_err(|error| {
            if error.state() == SqlState::INSUFFICIENT_PRIVILEGE {
                self.audit(principal, AuditKind::Denied, error.message());
            }
        })
    }

    /// Writes a line of the audit log. `detail` must hold no secret.
    pub fn audit(self, principal: &Principal, kind: AuditKind, detail: &str) {
        self.0.0.audit(&AuditEvent::new(kind, principal.name(), principal.remote(), detail));
    }

    /// Blocks until the audit log is written. For a core that stops.
    pub fn flush_audit(self) {
        self.0.0.access.borrow().flush();
    }

    /// Records a login that has failed before [`Access::log_in`].
    pub fn audit_failed_login(self, user: &str, remote: &str, reason: &str) {
        self.0.0.audit(&AuditEvent::new(AuditKind::LoginFailed, user, remote, reason));
    }
}

fn principal_of(role: RoleId, credentials: &Credentials, remote: &str) -> Principal {
    let Credentials { verifier, user: name } = credentials.clone();
    Principal(Some(Arc::new(User { role, name, remote: remote.into(), verifier: Some(verifier), is_proven: true })))
}

/// A request opens no session, so CONNECT is checked here.
fn require(catalog: &Catalog, role: RoleId, table: &Table, privileges: Privileges) -> Result<()> {
    if let Some(database) = catalog.parent_of(Object::Schema(table.schema)) {
        catalog.require(role, database, Privileges::CONNECT)?;
    }
    catalog.require_on_table(role, table.id, privileges)?;
    // These requests reach rows, keys or statistics without a plan.
    if privileges.is_empty() { Ok(()) } else { catalog.require_all_rows(role, table) }
}

/// A request opens no session, so it reads the stored setting each time.
fn is_read_only(catalog: &Catalog, role: RoleId, namespace: &str) -> bool {
    const SETTING: &str = "default_transaction_read_only";
    if !catalog.roles().may_have_setting(role, SETTING) {
        return false;
    }
    // Another node may just have created the namespace.
    let schema = namespace_table(catalog, namespace).map_or(catalog.namespace_schema(), |table| Some(table.schema));
    let Some(schema) = schema.and_then(|id| catalog.schema(id)) else { return false };
    let settings = catalog.roles().settings_of(role, schema.database);
    settings.iter().rfind(|setting| setting.name == SETTING).is_some_and(|setting| setting.value == "on")
}

/// Why a role cannot log in. Only the audit log tells the first four apart.
#[derive(Clone, Copy)]
enum Refusal {
    Unknown,
    NoPassword,
    WrongPassword,
    Expired,
    NoLogin,
}

impl Refusal {
    fn reason(self) -> &'static str {
        match self {
            Refusal::Unknown => "the role does not exist",
            Refusal::NoPassword => "the role has no password",
            Refusal::WrongPassword => "the password is wrong",
            Refusal::Expired => "the password has expired",
            Refusal::NoLogin => "the role may not log in",
        }
    }

    fn error(self, user: &str) -> Error {
        let user = shorten(user);
        if let Refusal::NoLogin = self {
            let message = format!("role \"{user}\" is not permitted to log in");
            return Error::new(SqlState::INVALID_AUTHORIZATION_SPECIFICATION, message)
                .with_hint("An administrator, such as the user \"distdb\", can allow it with ALTER ROLE … LOGIN.");
        }
        Error::new(SqlState::INVALID_PASSWORD, format!("password authentication failed for user \"{user}\""))
            .with_hint("Check the user name and the password.")
    }
}
