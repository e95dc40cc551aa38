//! Files, HTTP, programs and hashes for reqsign's providers of credentials. Each call blocks, so their futures need no runtime.

#![cfg_attr(not(test), expect(clippy::disallowed_methods, reason = "reads the user's profiles and tokens"))]

use super::failure::Failure;
use crate::{
    config::{
        client_tls::{crypto_provider, read_roots, system_roots},
        decode_text,
    },
    env::shutdown,
    node::backup::store::IN_FLIGHT,
};
use bytes::Bytes;
use reqsign_core::{CommandExecute, CommandOutput, Error, FileRead, HttpSend, Result, crypto::CryptoProvider};
use ring::{digest, hmac};
use std::{
    fs::File,
    io::{self, Read, Write},
    path::{Path, PathBuf},
    process::{Command, Stdio},
    sync::Arc,
    time::Duration,
};
use ureq::{
    Agent, Proxy,
    http::{Method, Request, Response},
    tls::{Certificate, RootCerts, TlsConfig},
};

/// A config file may have the profiles of thousands of accounts.
const FILE_BYTES_MAX: u64 = 16 << 20;
/// Also the capacity of a pipe.
const ANSWER_BYTES_MAX: usize = 64 << 10;
const POLL: Duration = Duration::from_millis(10);
/// Each request to the instance metadata service has a header that begins so.
const INSTANCE_HEADER: &str = "x-aws-ec2-metadata-token";

/// An HTTP client. `silence` limits each wait for the server, and `total` a whole request.
pub(super) fn agent(
    is_https: bool,
    ca_bundle: Option<&Path>,
    silence: Duration,
    total: Duration,
) -> crate::Result<Agent> {
    let roots = match ca_bundle {
        Some(path) => read_roots(path).map_err(|error| error.with_hint("AWS_CA_BUNDLE must name a PEM file."))?,
        None if is_https => system_roots(),
        None => Vec::new(),
    };
    let roots = Vec::from_iter(roots.iter().map(|root| Certificate::from_der(root).to_owned()));
    let tls = TlsConfig::builder()
        .root_certs(RootCerts::new_with_certs(&roots))
        .unversioned_rustls_crypto_provider(Arc::new(crypto_provider()));
    let config = Agent::config_builder()
        .tls_config(tls.build())
        // Without TLS a proxy would see the signed URLs and the credentials, as would the target of a redirect.
        .proxy(Proxy::try_from_env().filter(|_| is_https))
        .max_redirects(0)
        .http_status_as_error(false)
        .user_agent(concat!("distdb/", env!("CARGO_PKG_VERSION")))
        .max_idle_connections_per_host(IN_FLIGHT)
        .timeout_resolve(Some(silence))
        .timeout_connect(Some(silence))
        .timeout_per_read(Some(silence))
        .timeout_per_write(Some(silence))
        .timeout_global(Some(total));
    Ok(config.build().new_agent())
}

#[derive(Debug)]
pub(super) struct Http {
    pub ca_bundle: Option<PathBuf>,
    pub timeout: Duration,
    /// Shorter, because on most machines nothing answers at that address.
    pub instance_timeout: Duration,
}

impl HttpSend for Http {
    async fn http_send(&self, request: Request<Bytes>) -> Result<Response<Bytes>> {
        let (head, body) = request.into_parts();
        let is_for_instance = head.headers.keys().any(|name| name.as_str().starts_with(INSTANCE_HEADER));
        let timeout = if is_for_instance { self.instance_timeout } else { self.timeout };
        let agent = agent(head.uri.scheme_str() == Some("https"), self.ca_bundle.as_deref(), timeout, timeout)
            .map_err(|error| Error::config_invalid(error.message()))?;
        let secrets = head
            .headers
            .iter()
            .filter(|(name, _)| name.as_str() == "authorization" || name.as_str().ends_with("token"));
        let secrets = Vec::from_iter(
            secrets.filter_map(|(_, value)| value.to_str().ok().filter(|it| !it.is_empty()).map(str::to_owned)),
        );
        let sent = match head.method == Method::GET {
            true => agent.run(Request::from_parts(head, ())),
            false => agent.run(Request::from_parts(head, &body[..])),
        };
        let unanswered = |error: ureq::Error| Error::unexpected(Failure::from(error).cause());
        let ((head, body), mut bytes) = (sent.map_err(unanswered)?.into_parts(), Vec::new());
        let read = body.into_reader().take(ANSWER_BYTES_MAX as u64).read_to_end(&mut bytes);
        read.map_err(|cause| unanswered(cause.into()))?;
        if !head.status.is_success() {
            // The library's errors quote this answer, which may quote the request.
            let text = String::from_utf8_lossy(&bytes).into_owned();
            bytes = secrets.iter().fold(text, |text, secret| text.replace(secret, "[hidden]")).into_bytes();
        }
        Ok(Response::from_parts(head, bytes.into()))
    }
}

#[derive(Debug)]
pub(super) struct Files;

impl FileRead for Files {
    async fn file_read(&self, path: &str) -> Result<Vec<u8>> {
        let mut bytes = Vec::new();
        match File::open(path).and_then(|file| file.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes)) {
            Ok(length) if length as u64 <= FILE_BYTES_MAX => decode_text("the file", &bytes)
                .map(String::into_bytes)
                .map_err(|it| Error::config_invalid(it.message())),
            Ok(_) => Err(Error::config_invalid("the file is too long")),
            Err(cause) => Err(Error::config_invalid(cause.to_string())),
        }
    }
}

/// A `credential_process`. As in most SDKs a shell reads the line; the library's own parser knows no single quotes.
#[derive(Debug)]
pub(super) struct Shell {
    pub line: String,
    pub timeout: Duration,
}

impl Shell {
    /// The program shares the terminal, where it may ask for a second factor.
    fn run(&self) -> io::Result<CommandOutput> {
        let (mut reader, mut writer) = io::pipe()?;
        // A daemon that the program starts may keep the pipe open. One read of a pipe that is not empty never waits.
        writer.write_all(b" ")?;
        let mut child = Command::new("/bin/sh").arg("-c").arg(&self.line).stdout(Stdio::from(writer)).spawn()?;
        for _ in 0..self.timeout.as_millis() / POLL.as_millis() {
            if let Some(status) = child.try_wait()? {
                let mut stdout = vec![0; ANSWER_BYTES_MAX];
                let length = reader.read(&mut stdout)?;
                stdout.truncate(length);
                return Ok(CommandOutput { status: status.code().unwrap_or(-1), stdout, stderr: Vec::new() });
            }
            shutdown::pause(POLL);
        }
        child.kill()?;
        child.wait()?;
        Err(io::Error::other(format!("it has not ended within {} seconds", self.timeout.as_secs())))
    }
}

impl CommandExecute for Shell {
    async fn command_execute<'a>(&'a self, _: &'a str, _: &'a [&'a str]) -> Result<CommandOutput> {
        self.run().map_err(|cause| Error::unexpected(format!("credential process failed: {cause}")))
    }
}

/// For signed requests to STS, and for the names in the cache of `aws sso login`.
#[derive(Debug)]
pub(super) struct Crypto;

fn sized<const N: usize>(hash: impl AsRef<[u8]>) -> Result<[u8; N]> {
    hash.as_ref().try_into().map_err(|_| Error::unexpected("a hash has the wrong length"))
}

impl CryptoProvider for Crypto {
    fn sha1(&self, input: &[u8]) -> Result<[u8; 20]> {
        sized(digest::digest(&digest::SHA1_FOR_LEGACY_USE_ONLY, input))
    }

    fn sha256(&self, input: &[u8]) -> Result<[u8; 32]> {
        sized(digest::digest(&digest::SHA256, input))
    }

    fn hmac_sha1(&self, key: &[u8], input: &[u8]) -> Result<[u8; 20]> {
        sized(hmac::sign(&hmac::Key::new(hmac::HMAC_SHA1_FOR_LEGACY_USE_ONLY, key), input))
    }

    fn hmac_sha256(&self, key: &[u8], input: &[u8]) -> Result<[u8; 32]> {
        sized(hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, key), input))
    }
}
