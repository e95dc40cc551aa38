//! Why a request has failed, whether to repeat it, and what to tell the user.

use super::Settings;
use crate::{Error, base::sqlstate::SqlState};
use rusty_s3::Credentials;

/// Codes that ask for another attempt although their status is below 500.
const PASSING_CODES: [&str; 11] = [
    "BadDigest",
    "ConditionalRequestConflict",
    "IncompleteBody",
    "OperationAborted",
    "PriorRequestNotComplete",
    "RequestTimeout",
    "RequestTimeoutException",
    "SlowDown",
    "TemporaryRedirect",
    "Throttling",
    "ThrottlingException",
];
const SHOWN_CHARACTERS_MAX: usize = 300;

pub(super) enum Failure {
    /// No whole answer has arrived.
    Transport(String),
    Tls(String),
    Refused(Refusal),
}

/// An error response.
pub(super) struct Refusal {
    pub status: u16,
    pub code: String,
    message: String,
    /// The bucket's region, if the server has named it.
    region: Option<String>,
    /// The request was signed by a clock that has been corrected since.
    pub was_skewed: bool,
    /// The credentials have worked before, and their source may still give new ones.
    pub awaits_renewal: bool,
    /// Why it has given none so far.
    pub renewal_failure: Option<String>,
}

impl Refusal {
    /// `None` for a success. A server that has sent the status 200 can report an error only in the body.
    pub fn of(status: u16, region: Option<&str>, body: &[u8]) -> Option<Refusal> {
        let text = String::from_utf8_lossy(&body[..body.len().min(super::ERROR_BYTES_MAX as usize)]);
        let text = text.trim_start();
        let root = text.strip_prefix("<?xml").and_then(|rest| rest.split_once("?>")).map_or(text, |(_, root)| root);
        if [200, 201, 204, 206].contains(&status) && !root.trim_start().starts_with("<Error") {
            return None;
        }
        let element = |name: &str| Some(root.split_once(&format!("<{name}>"))?.1.split_once('<')?.0.to_owned());
        let (code, message) = (element("Code").unwrap_or_default(), element("Message").unwrap_or_default());
        let region = region.map(str::to_owned).or_else(|| element("Region"));
        Some(Refusal { status, code, message, region, was_skewed: false, awaits_renewal: false, renewal_failure: None })
    }

    pub fn is_expiry(&self) -> bool {
        matches!(self.code.as_str(), "ExpiredToken" | "TokenRefreshRequired")
    }

    /// Other servers than Amazon's refuse expired credentials like wrong ones.
    pub fn may_be_expiry(&self) -> bool {
        self.is_expiry() || matches!(self.status, 401 | 403) || self.code == "InvalidToken"
    }

    fn advice(&self) -> (SqlState, &'static str) {
        match (self.status, self.code.as_str()) {
            (_, "NoSuchBucket") => (SqlState::UNDEFINED_FILE, "Create the bucket, or correct its name."),
            (_, "InvalidObjectState") => {
                (SqlState::IO_ERROR, "The object is archived. Bring it back to a storage class that can be read.")
            }
            (_, "RequestTimeTooSkewed") => (SqlState::IO_ERROR, "Correct this machine's clock."),
            _ if self.is_expiry() => (
                SqlState::INVALID_AUTHORIZATION_SPECIFICATION,
                "Renew the temporary credentials, and run the command again. It renews those of a profile or a role by \
                 itself, but not AWS_SESSION_TOKEN.",
            ),
            _ if self.may_be_expiry() => (
                SqlState::INVALID_AUTHORIZATION_SPECIFICATION,
                "Check the credentials, such as AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY. A restore needs s3:ListBucket \
                 and s3:GetObject, and a backup also s3:PutObject and s3:DeleteObject. Without s3:ListBucket, a missing \
                 object gives this error too. SSE-KMS needs kms:GenerateDataKey and kms:Decrypt.",
            ),
            (300..=399, _) => (
                SqlState::IO_ERROR,
                "Redirects are not followed. Set AWS_REGION and AWS_ENDPOINT_URL to those of the bucket.",
            ),
            _ => (SqlState::IO_ERROR, "Check AWS_ENDPOINT_URL, AWS_REGION and the bucket's settings."),
        }
    }
}

impl From<ureq::Error> for Failure {
    fn from(error: ureq::Error) -> Failure {
        match error {
            ureq::Error::Io(cause) => match cause.get_ref().and_then(|it| it.downcast_ref::<rustls::Error>()) {
                Some(why @ rustls::Error::InvalidCertificate(_)) => Failure::Tls(why.to_string()),
                _ => Failure::Transport(cause.to_string()),
            },
            ureq::Error::Rustls(cause) => Failure::Tls(cause.to_string()),
            ureq::Error::Timeout(_) => Failure::Transport("the request has timed out".into()),
            other => Failure::Transport(other.to_string()),
        }
    }
}

impl Failure {
    /// Whether another attempt may succeed.
    pub fn may_pass(&self) -> bool {
        match self {
            Failure::Transport(_) => true,
            Failure::Tls(_) => false,
            Failure::Refused(Refusal { status, code, was_skewed, awaits_renewal, .. }) => {
                *was_skewed
                    || *awaits_renewal
                    || matches!(status, 200 | 408 | 429 | 500 | 502..=504)
                    || PASSING_CODES.contains(&code.as_str())
            }
        }
    }

    /// It may quote the request.
    pub fn cause(&self) -> String {
        match self {
            Failure::Transport(why) | Failure::Tls(why) => why.clone(),
            Failure::Refused(it) => format!("HTTP {} {}: {}", it.status, it.code, it.message),
        }
    }

    /// An outage has the state 08006, and so has a wait for new credentials.
    pub fn explain(&self, doing: &str, settings: &Settings, credentials: &Credentials) -> Error {
        let secrets = Vec::from_iter([credentials.key(), credentials.secret()].into_iter().chain(credentials.token()));
        let shown = |text: &str| without_secrets(text, &secrets);
        let outage = |hint| (SqlState::CONNECTION_FAILURE, hint);
        let trust = "If a private authority has signed the server's certificate, name its PEM file in AWS_CA_BUNDLE.";
        let (state, hint) = match self {
            Failure::Tls(_) => (SqlState::IO_ERROR, trust),
            Failure::Refused(it) if it.awaits_renewal => {
                outage("Check the source of the credentials, which has given no new ones, and run the command again.")
            }
            Failure::Refused(it) if !self.may_pass() || it.was_skewed || it.status == 307 => it.advice(),
            _ => outage("Check the endpoint and the network, and run the command again."),
        };
        let mut message = format!("{doing}: {}", shown(&self.cause()).trim_end_matches([' ', ':', '.']));
        if let Failure::Refused(Refusal { renewal_failure: Some(why), .. }) = self {
            message += &format!("; cannot renew the credentials: {}", shown(why));
        }
        let error = Error::new(state, message);
        match self {
            Failure::Refused(Refusal { region: Some(region), .. }) if region != settings.bucket.region() => {
                error.with_hint(format!("Set AWS_REGION to the bucket's region, {}.", shown(region)))
            }
            _ => error.with_hint(hint),
        }
    }
}

/// Servers, proxies and the HTTP client may quote the request, whose URL grants access.
pub(super) fn without_secrets(text: &str, secrets: &[&str]) -> String {
    let is_secret = |word: &str| {
        word.contains(['=', '%']) || word.len() >= 64 || secrets.iter().any(|secret| word.contains(secret))
    };
    let words = Vec::from_iter(text.split_whitespace().map(|word| if is_secret(word) { "[hidden]" } else { word }));
    words.join(" ").chars().filter(|it| !it.is_control()).take(SHOWN_CHARACTERS_MAX).collect()
}
