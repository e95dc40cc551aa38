//! A blocking client for the four requests of S3 that backups need. Each has the same effect if it is repeated.

mod failure;
mod settings;

pub use settings::Settings;

use self::failure::{Failure, Refusal};
use crate::{
    Error, Result,
    base::sqlstate::SqlState,
    config::client_tls::{crypto_provider, read_roots, system_roots},
    env,
    node::backup::store::{IN_FLIGHT, Objects, random},
};
use rusty_s3::{S3Action, actions::ListObjectsV2};
use std::{
    collections::BTreeSet,
    io::Read,
    sync::{
        Arc,
        atomic::{AtomicI64, Ordering},
    },
    time::Duration,
};
use ureq::{
    Agent, Body, Proxy,
    http::Response,
    tls::{Certificate, RootCerts, TlsConfig},
};

/// A server checks it when the request begins.
const SIGNATURE_LIFE: Duration = Duration::from_secs(15 * 60);
/// A refused request is signed again if the server's clock differs by more.
const SKEW_SECONDS_MAX: u64 = 60;
const PAUSE_MIN: Duration = Duration::from_millis(100);
const PAUSE_MAX: Duration = Duration::from_secs(20);
/// Ends a request whose bytes only trickle.
const REQUEST_TIME_MAX: Duration = Duration::from_secs(60 * 60);
const ERROR_BYTES_MAX: u64 = 4 << 10;
/// A page has at most 1,000 keys of 1,024 bytes, percent-encoded.
const PAGE_BYTES_MAX: u64 = 8 << 20;
const PAGES_MAX: usize = 100_000;

/// The objects under a prefix of a bucket.
pub struct Client {
    settings: Settings,
    agent: Agent,
    /// How far the server's clock is ahead.
    skew_seconds: AtomicI64,
}

impl Client {
    /// `timeout` limits each wait for the server.
    pub fn new(settings: Settings, timeout: Duration) -> Result<Client> {
        let is_https = settings.endpoint().starts_with("https:");
        let roots = match &settings.ca_bundle {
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
            // Without TLS a proxy would see the signed URLs, as would the target of a redirect.
            .proxy(Proxy::try_from_env().filter(|_| is_https))
            .max_redirects(0)
            .http_status_as_error(false)
            .user_agent(concat!("distdb/", env!("CARGO_PKG_VERSION")))
            .max_idle_connections_per_host(IN_FLIGHT)
            .timeout_resolve(Some(timeout))
            .timeout_connect(Some(timeout))
            .timeout_per_read(Some(timeout))
            .timeout_per_write(Some(timeout))
            .timeout_global(Some(REQUEST_TIME_MAX));
        Ok(Client { settings, agent: config.build().new_agent(), skew_seconds: AtomicI64::new(0) })
    }

    fn key(&self, name: &str) -> String {
        format!("{}{name}", self.settings.prefix)
    }

    /// Repeats a request with exponential backoff and jitter.
    fn retry<T>(&self, verb: &str, name: &str, request: impl Fn() -> Result<T, Failure>) -> Result<T> {
        let (mut attempts, mut pause) = (1, PAUSE_MIN);
        loop {
            let failure = match request() {
                Ok(answer) => return Ok(answer),
                Err(failure) => failure,
            };
            let jittered = pause * (256 + u32::from(random::<1>()?[0])) / 512;
            if !failure.may_pass() || attempts == self.settings.attempts || env::shutdown::pause(jittered) {
                let doing = format!("cannot {verb} {}", self.settings.url(name));
                return Err(failure.explain(&doing, attempts, &self.settings));
            }
            (attempts, pause) = (attempts + 1, PAUSE_MAX.min(pause * 2));
        }
    }

    /// One attempt: signs an action, has its URL sent, and reads the body.
    fn attempt<'a>(
        &self,
        action: &impl S3Action<'a>,
        bytes_max: u64,
        send: impl FnOnce(&str) -> Result<Response<Body>, ureq::Error>,
    ) -> Result<Vec<u8>, Failure> {
        let (now, skew) = (|| env::wall_seconds() as i64, self.skew_seconds.load(Ordering::Relaxed));
        let time = jiff::Timestamp::from_second(now() + skew).unwrap_or_default();
        let (head, body) = send(action.sign_with_time(SIGNATURE_LIFE, &time).as_str())?.into_parts();
        let bytes_max = if head.status.is_success() { bytes_max.max(ERROR_BYTES_MAX) } else { ERROR_BYTES_MAX };
        let mut bytes = Vec::new();
        body.into_reader().take(bytes_max).read_to_end(&mut bytes).map_err(ureq::Error::from)?;
        let header = |name: &str| head.headers.get(name).and_then(|value| value.to_str().ok());
        let Some(mut refusal) = Refusal::of(head.status.as_u16(), header("x-amz-bucket-region"), &bytes) else {
            return Ok(bytes);
        };
        // Servers differ in the code that they give to a signature from another time.
        let date = header("date").and_then(|date| chrono::DateTime::parse_from_rfc2822(date).ok());
        if let Some(actual) = date.map(|date| date.timestamp() - now())
            && matches!(refusal.status, 400 | 403)
            && actual.abs_diff(skew) > SKEW_SECONDS_MAX
        {
            self.skew_seconds.store(actual, Ordering::Relaxed);
            refusal.was_skewed = true;
        }
        Err(Failure::Refused(refusal))
    }
}

/// The status 404 alone may also mean a missing bucket, or a server that is no object storage.
fn unless_missing(answer: Result<Vec<u8>, Failure>) -> Result<Option<Vec<u8>>, Failure> {
    match answer {
        Err(Failure::Refused(refusal)) if refusal.code == "NoSuchKey" => Ok(None),
        answer => answer.map(Some),
    }
}

impl Objects for Client {
    fn get(&self, name: &str, bytes_max: u64) -> Result<Option<Vec<u8>>> {
        let key = self.key(name);
        let action = self.settings.bucket.get_object(Some(&self.settings.credentials), &key);
        self.retry("read", name, || unless_missing(self.attempt(&action, bytes_max, |url| self.agent.get(url).call())))
    }

    fn put(&self, name: &str, bytes: &[u8]) -> Result<()> {
        let key = self.key(name);
        let action = self.settings.bucket.put_object(Some(&self.settings.credentials), &key);
        self.retry("write", name, || self.attempt(&action, 0, |url| self.agent.put(url).send(bytes))).map(drop)
    }

    fn list(&self, folder: &str) -> Result<Vec<String>> {
        let prefix = self.key(folder) + if folder.is_empty() { "" } else { "/" };
        let (mut names, mut tokens, mut token) = (BTreeSet::new(), BTreeSet::new(), None::<String>);
        while tokens.len() < PAGES_MAX && tokens.insert(token.clone()) {
            let mut action = self.settings.bucket.list_objects_v2(Some(&self.settings.credentials));
            action.with_prefix(prefix.as_str());
            action.with_delimiter("/");
            token.into_iter().for_each(|token| action.with_continuation_token(token));
            let page = self.retry("list", folder, || {
                let body = self.attempt(&action, PAGE_BYTES_MAX, |url| self.agent.get(url).call())?;
                // A page that is cut off must not pass for the last one.
                let text = std::str::from_utf8(&body).ok().filter(|it| it.trim_end().ends_with("</ListBucketResult>"));
                let page = text.and_then(|text| ListObjectsV2::parse_response(text).ok());
                page.ok_or_else(|| Failure::Transport("the answer is not a list of objects".into()))
            })?;
            let keys = page.contents.iter().map(|it| &it.key).chain(page.common_prefixes.iter().map(|it| &it.prefix));
            let segments = keys.filter_map(|key| key.strip_prefix(&prefix)?.split('/').next());
            names.extend(segments.filter(|name| !name.is_empty()).map(str::to_owned));
            // A page may be short or empty without being the last.
            token = page.next_continuation_token;
            if token.is_none() {
                return Ok(names.into_iter().collect());
            }
        }
        Err(Error::new(SqlState::IO_ERROR, format!("the listing of {} does not end", self.settings.url(folder)))
            .with_hint("The server must implement ListObjectsV2 with continuation tokens."))
    }

    fn delete(&self, name: &str) -> Result<()> {
        let key = self.key(name);
        let action = self.settings.bucket.delete_object(Some(&self.settings.credentials), &key);
        self.retry("delete", name, || unless_missing(self.attempt(&action, 0, |url| self.agent.delete(url).call())))
            .map(drop)
    }
}
