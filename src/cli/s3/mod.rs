//! A blocking client for the four requests of S3 that backups need. Each has the same effect if it is repeated.

mod config;
mod effects;
mod failure;
mod keeper;
mod provider;
mod settings;

pub use settings::Settings;

use self::{
    effects::Http,
    failure::{Failure, Refusal},
    keeper::{Held, Keeper},
    provider::Provider,
};
use crate::{
    Error, Result,
    base::sqlstate::SqlState,
    env,
    node::backup::store::{Objects, random},
};
use base64::{Engine, prelude::BASE64_STANDARD};
use md5::{Digest, Md5};
use rusty_s3::{Credentials, S3Action, actions::ListObjectsV2};
use std::{
    collections::BTreeSet,
    io::Read,
    sync::atomic::{AtomicBool, AtomicI64, Ordering},
    time::Duration,
};
use ureq::{Agent, Body, http::Response};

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
    keeper: Keeper,
    /// Before a request has succeeded, refused credentials are a mistake in the setup, and nothing waits for new ones.
    has_worked: AtomicBool,
    /// How far the server's clock is ahead.
    skew_seconds: AtomicI64,
}

impl Client {
    /// Gets the first credentials. `timeout` limits each wait for a server.
    pub fn new(settings: Settings, timeout: Duration) -> Result<Client> {
        let is_https = settings.endpoint().starts_with("https:");
        let agent = effects::agent(is_https, settings.ca_bundle.as_deref(), timeout, REQUEST_TIME_MAX)?;
        let http = Http { ca_bundle: settings.ca_bundle.clone(), timeout, instance_timeout: settings.instance_timeout };
        // A `credential_process` may wait for its user.
        let keeper = Keeper::new(Provider::new(settings.config.clone(), settings.bucket.region(), http, 3 * timeout)?)?;
        Ok(Client { settings, agent, keeper, has_worked: AtomicBool::new(false), skew_seconds: AtomicI64::new(0) })
    }

    fn key(&self, name: &str) -> String {
        format!("{}{name}", self.settings.prefix)
    }

    /// Repeats a request with exponential backoff and jitter.
    fn retry<T>(&self, verb: &str, name: &str, request: impl Fn(&Credentials) -> Result<T, Failure>) -> Result<T> {
        let (mut attempts, mut pause, mut has_renewed) = (1, PAUSE_MIN, false);
        loop {
            let held = self.keeper.current();
            let mut failure = match request(&held.credentials) {
                Ok(answer) => {
                    self.has_worked.store(true, Ordering::Relaxed);
                    return Ok(answer);
                }
                Err(failure) => failure,
            };
            match &mut failure {
                // A role gives other credentials each time, so only the first new ones can tell a denial from an expiry.
                Failure::Refused(refusal) if refusal.is_expiry() || refusal.may_be_expiry() && !has_renewed => {
                    if self.renew(&held, refusal) && !std::mem::replace(&mut has_renewed, true) {
                        continue;
                    }
                }
                // A server may close the connection of a long upload before its refusal can be read.
                Failure::Transport(_) if attempts == 2 && held.expires.is_none() => drop(self.keeper.renew(&held)),
                _ => {}
            }
            let jittered = pause * (256 + u32::from(random::<1>()?[0])) / 512;
            if !failure.may_pass() || attempts == self.settings.attempts || env::shutdown::pause(jittered) {
                let doing = format!("cannot {verb} {}", self.settings.url(name));
                let (endpoint, source) = (self.settings.endpoint(), self.keeper.provider.name());
                let detail = format!("That was attempt {attempts} at {endpoint}, with the credentials of {source}.");
                return Err(failure.explain(&doing, &self.settings, &held.credentials).with_detail(detail));
            }
            (attempts, pause) = (attempts + 1, PAUSE_MAX.min(pause * 2));
        }
    }

    /// Returns whether there are new credentials, and notes in the refusal whether to wait for some.
    fn renew(&self, refused: &Held, refusal: &mut Refusal) -> bool {
        let renewal = self.keeper.renew(refused);
        let may_come = self.keeper.provider.can_renew() && self.has_worked.load(Ordering::Relaxed);
        refusal.awaits_renewal = may_come && (refusal.is_expiry() || renewal.is_err());
        refusal.renewal_failure = renewal.clone().err();
        renewal == Ok(true)
    }

    /// One attempt: signs an action, has its URL sent, and reads the body.
    fn attempt<'a>(
        &self,
        action: &impl S3Action<'a>,
        bytes_max: u64,
        send: impl FnOnce(&str) -> Result<Response<Body>, ureq::Error>,
    ) -> Result<Response<Vec<u8>>, Failure> {
        let (now, skew) = (|| env::wall_seconds() as i64, self.skew_seconds.load(Ordering::Relaxed));
        let time = jiff::Timestamp::from_second(now() + skew).unwrap_or_default();
        let (head, body) = send(action.sign_with_time(SIGNATURE_LIFE, &time).as_str())?.into_parts();
        let bytes_max = if head.status.is_success() { bytes_max.max(ERROR_BYTES_MAX) } else { ERROR_BYTES_MAX };
        let mut bytes = Vec::new();
        body.into_reader().take(bytes_max).read_to_end(&mut bytes).map_err(ureq::Error::from)?;
        let header = |name: &str| head.headers.get(name).and_then(|value| value.to_str().ok());
        let Some(mut refusal) = Refusal::of(head.status.as_u16(), header("x-amz-bucket-region"), &bytes) else {
            return Ok(Response::from_parts(head, bytes));
        };
        // Servers differ in the code that they give to a signature from another time.
        let date = header("date").and_then(|date| jiff::fmt::rfc2822::parse(date).ok());
        if let Some(actual) = date.map(|date| date.timestamp().as_second() - now())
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
fn unless_missing<T>(answer: Result<T, Failure>) -> Result<Option<T>, Failure> {
    match answer {
        Err(Failure::Refused(refusal)) if refusal.code == "NoSuchKey" => Ok(None),
        answer => answer.map(Some),
    }
}

impl Objects for Client {
    fn get(&self, name: &str, bytes_max: u64) -> Result<Option<Vec<u8>>> {
        let key = self.key(name);
        let answer = self.retry("read", name, |credentials| {
            let action = self.settings.bucket.get_object(Some(credentials), &key);
            unless_missing(self.attempt(&action, bytes_max, |url| self.agent.get(url).call()))
        })?;
        Ok(answer.map(Response::into_body))
    }

    fn put(&self, name: &str, bytes: &[u8]) -> Result<()> {
        // A bucket with Object Lock demands a checksum, and this is the one that all servers know.
        let (key, checksum) = (self.key(name), BASE64_STANDARD.encode(Md5::digest(bytes)));
        self.retry("write", name, |credentials| {
            let mut action = self.settings.bucket.put_object(Some(credentials), &key);
            action.headers_mut().insert("content-md5", checksum.as_str());
            self.attempt(&action, 0, |url| self.agent.put(url).header("content-md5", &checksum).send(bytes)).map(drop)
        })
    }

    fn list(&self, folder: &str) -> Result<Vec<String>> {
        let prefix = self.key(folder) + if folder.is_empty() { "" } else { "/" };
        let (mut names, mut tokens, mut token) = (BTreeSet::new(), BTreeSet::new(), None::<String>);
        while tokens.len() < PAGES_MAX && tokens.insert(token.clone()) {
            let page = self.retry("list", folder, |credentials| {
                let mut action = self.settings.bucket.list_objects_v2(Some(credentials));
                action.with_prefix(prefix.as_str());
                action.with_delimiter("/");
                token.iter().for_each(|token| action.with_continuation_token(token.as_str()));
                let body = self.attempt(&action, PAGE_BYTES_MAX, |url| self.agent.get(url).call())?.into_body();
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
        self.retry("delete", name, |credentials| {
            let action = self.settings.bucket.delete_object(Some(credentials), &key);
            unless_missing(self.attempt(&action, 0, |url| self.agent.delete(url).call())).map(drop)
        })
    }

    fn locked_until(&self, name: &str) -> Result<Option<u64>> {
        let key = self.key(name);
        // The answer to HEAD would have no body that tells one refusal from another.
        let answer = self.retry("read", name, |credentials| {
            let action = self.settings.bucket.get_object(Some(credentials), &key);
            unless_missing(self.attempt(&action, 0, |url| self.agent.get(url).header("range", "bytes=0-0").call()))
        })?;
        let date = answer.as_ref().and_then(|answer| answer.headers().get("x-amz-object-lock-retain-until-date"));
        let time = date.and_then(|date| date.to_str().ok()?.parse::<jiff::Timestamp>().ok());
        Ok(time.and_then(|time| time.as_second().try_into().ok()))
    }
}
