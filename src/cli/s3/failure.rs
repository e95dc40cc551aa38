//! Why a request has failed, whether to repeat it, and what to tell the user.

use super::Settings;
use crate::{Error, base::sqlstate::SqlState};

/// Codes that ask for another attempt although their status is below 500.
const PASSING_CODES: [&str; 10] = [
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
}

impl Refusal {
    /// `None` for a success. A server that has sent the status 200 can report an error only in the body.
    pub fn of(status: u16, region: Option<&str>, body: &[u8]) -> Option<Refusal> {
        let text = String::from_utf8_lossy(&body[..body.len().min(super::ERROR_BYTES_MAX as usize)]);
        let text = text.trim_start();
        let root = text.strip_prefix("<?xml").and_then(|rest| rest.split_once("?>")).map_or(text, |(_, root)| root);
        if [200, 201, 204].contains(&status) && !root.trim_start().starts_with("<Error") {
            return None;
        }
        let element = |name: &str| Some(root.split_once(&format!("<{name}>"))?.1.split_once('<')?.0.to_owned());
        let (code, message) = (element("Code").unwrap_or_default(), element("Message").unwrap_or_default());
        let region = region.map(str::to_owned).or_else(|| element("Region"));
        Some(Refusal { status, code, message, region, was_skewed: false })
    }

    fn advice(&self) -> (SqlState, &'static str) {
        match (self.status, self.code.as_str()) {
            (_, "NoSuchBucket") => (SqlState::UNDEFINED_FILE, "Create the bucket, or correct its name."),
            (_, "InvalidObjectState") => {
                (SqlState::IO_ERROR, "The object is archived. Bring it back to a storage class that can be read.")
            }
            (_, "RequestTimeTooSkewed") => (SqlState::IO_ERROR, "Correct this machine's clock."),
            (_, "ExpiredToken" | "TokenRefreshRequired") => (
                SqlState::INVALID_AUTHORIZATION_SPECIFICATION,
                "Renew the temporary credentials with their AWS_SESSION_TOKEN, and run the command again.",
            ),
            (401 | 403, _) | (_, "InvalidToken") => (
                SqlState::INVALID_AUTHORIZATION_SPECIFICATION,
                "Check AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY and AWS_SESSION_TOKEN. A restore needs s3:ListBucket and \
                 s3:GetObject, and a backup also s3:PutObject and s3:DeleteObject. Without s3:ListBucket, a missing \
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
            Failure::Refused(Refusal { status, code, was_skewed, .. }) => {
                *was_skewed
                    || matches!(status, 200 | 408 | 429 | 500 | 502..=504)
                    || PASSING_CODES.contains(&code.as_str())
            }
        }
    }

    /// An outage has the state 08006.
    pub fn explain(&self, doing: &str, attempts: u32, settings: &Settings) -> Error {
        let shown = |text: &str| without_secrets(text, settings);
        let again = (SqlState::CONNECTION_FAILURE, "Check the endpoint and the network, and run the command again.");
        let trust = "If a private authority has signed the server's certificate, name its PEM file in AWS_CA_BUNDLE.";
        let (why, (state, hint)) = match self {
            Failure::Transport(why) => (shown(why), again),
            Failure::Tls(why) => (shown(why), (SqlState::IO_ERROR, trust)),
            Failure::Refused(it) => (
                format!("HTTP {} {}: {}", it.status, shown(&it.code), shown(&it.message)),
                if self.may_pass() && !it.was_skewed && it.status != 307 { again } else { it.advice() },
            ),
        };
        let error = Error::new(state, format!("{doing}: {}", why.trim_end_matches([' ', ':'])))
            .with_detail(format!("That was attempt {attempts} at {}.", settings.endpoint()));
        match self {
            Failure::Refused(Refusal { region: Some(region), .. }) if region != settings.bucket.region() => {
                error.with_hint(format!("Set AWS_REGION to the bucket's region, {}.", shown(region)))
            }
            _ => error.with_hint(hint),
        }
    }
}

/// Servers, proxies and the HTTP client may quote the request, whose URL grants access.
fn without_secrets(text: &str, settings: &Settings) -> String {
    let credentials = &settings.credentials;
    let is_secret = |word: &str| {
        let mut secrets = [credentials.key(), credentials.secret()].into_iter().chain(credentials.token());
        word.contains(['=', '%']) || word.len() >= 64 || secrets.any(|secret| word.contains(secret))
    };
    let words = Vec::from_iter(text.split_whitespace().map(|word| if is_secret(word) { "[hidden]" } else { word }));
    words.join(" ").chars().filter(|it| !it.is_control()).take(SHOWN_CHARACTERS_MAX).collect()
}
