//! Whether a node asks for credentials, from before its first listener opens.
//!
//! The catalog has the answer, but HTTP is served long before it is known. So a node requires credentials from the start if it is
//! given a password, is to serve other machines, or has had credentials before. It serves statements only if the catalog agrees.

use super::{
    certificate_watch::{CertificateWatch, Expiry},
    folder,
};
use crate::{
    base::sqlstate::SqlState,
    config::{NodeConfig, access, certificates::Files},
    coordinator::Coordinator,
    env::TaskClass,
    error::{Error, Result},
    server::{Security, Tls},
    transport::Reloadable,
};
use std::{net::SocketAddr, time::Duration};

/// How soon an idle node notices that the first password was set by a statement.
const POLL_EVERY: Duration = Duration::from_secs(2);
const ADMINISTRATOR: &str = "distdb";

/// Refuses what can be refused before anything is changed. An existing node, or a cluster that is joined, may have a password.
pub fn check(config: &NodeConfig) -> Result<()> {
    if config.listen.is_some() && config.password.is_none() && config.token.is_empty() && folder::is_new(config)? {
        return Err(needs_password());
    }
    access::given_files(config).map_or(Ok(()), |files| access::load_tls(&files).map(drop))
}

/// The state that a node starts with. Its data directory must exist.
pub fn open(config: &NodeConfig, certificates: &CertificateWatch) -> Result<Security> {
    if config.pg_port == 0 && config.http_port == 0 {
        return Ok(Security::default());
    }
    let (own_config, own_certificates) = (config.clone(), certificates.clone());
    let security = Security::new(move |security| {
        security.provide_control_token(access::ensure_control_token(&own_config.data_dir)?);
        security.provide_tls(|| {
            let (tls, config) =
                (watch(&own_certificates, access::ensure_self_signed(&own_config)?)?, own_config.clone());
            // Not earlier: clients pin a self-signed certificate, so a new one breaks them.
            own_certificates.renew_on_expiry("server", move || access::renew_self_signed(&config));
            Ok(tls)
        })
    });
    if let Some(files) = access::given_files(config) {
        security.provide_tls(|| watch(certificates, files))?;
    }
    if config.password.is_some() || access::has_control_token(&config.data_dir) {
        security.enable()?;
    } else if config.listen.is_some() {
        security.require();
    }
    Ok(security)
}

/// Stores the first password, or fails if the node needs one. Call it on the first core, when the catalog is known and before any
/// core serves.
pub async fn settle(security: &Security, config: &NodeConfig, coordinator: &Coordinator) -> Result<()> {
    let roles = coordinator.access();
    if let Some(password) = &config.password {
        if roles.initialize_password(password.expose()).await? {
            tracing::info!("the password of the administrator {ADMINISTRATOR} is set: every client must authenticate");
        } else if !roles.credentials(ADMINISTRATOR).verifier.matches(password.expose()) {
            tracing::warn!(
                "the given password is not used: {ADMINISTRATOR} already has another, which only ALTER ROLE changes"
            );
        }
    }
    if roles.is_enabled() {
        return security.enable();
    }
    if config.listen.is_some() {
        return Err(needs_password());
    }
    if security.is_required(None) {
        let token = config.data_dir.join(access::CONTROL_TOKEN_FILE);
        return Err(Error::new(
            SqlState::CONFIG_FILE_ERROR,
            "this node was started with a password before, but its catalog has none",
        )
        .with_detail("That start may have ended early, or the node may not reach a majority of its cluster.")
        .with_hint(format!(
            "Give the password again. To serve this machine without credentials, remove {}.",
            token.display()
        )));
    }
    if config.tls_cert.is_none() && !config.tls_names.is_empty() {
        tracing::warn!("--tls-names has no effect until a password is set");
    }
    if !security.is_provisioned() {
        coordinator.shard().tasks().spawn(TaskClass::Background, await_password(security.clone(), coordinator.clone()));
    }
    Ok(())
}

/// Says in the log who is served, and where.
pub fn announce(config: &NodeConfig, shards: u16, cpus: &crate::config::Cpus) {
    let (host, port, http) =
        (config.client_host(), config.pg_port, SocketAddr::new(config.client_host(), config.http_port));
    let user = if access::has_control_token(&config.data_dir) {
        let certificate = config.tls_cert.clone().unwrap_or_else(|| access::certificate_path(&config.data_dir));
        tracing::info!(
            "clients on {} authenticate; the TLS certificate is {}",
            config.listen_host(),
            certificate.display()
        );
        tracing::info!("the console is at https://{http}/");
        " -U distdb"
    } else {
        tracing::warn!("no password is set: clients are served on loopback only, and need not authenticate");
        tracing::info!("the console is at http://{http}/");
        ""
    };
    tracing::info!(shards, %cpus, "serving: psql -h {host} -p {port}{user} distdb");
}

async fn await_password(security: Security, coordinator: Coordinator) {
    loop {
        coordinator.shard().env().sleep(POLL_EVERY).await;
        if security.is_required(Some(&coordinator)) && security.enable().is_ok() {
            return;
        }
    }
}

fn watch(certificates: &CertificateWatch, files: Files) -> Result<Reloadable<Tls>> {
    certificates.add("server", vec![files.certificate.clone(), files.key.clone()], move |_| {
        access::load_tls(&files).map(|(tls, validity)| (tls, vec![Expiry { certificate: "server", validity }]))
    })
}

fn needs_password() -> Error {
    Error::new(SqlState::CONFIG_FILE_ERROR, "--listen is refused without credentials").with_hint(
        "Set DISTDB_PASSWORD or DISTDB_PASSWORD_FILE to the password that the administrator distdb shall have.",
    )
}
