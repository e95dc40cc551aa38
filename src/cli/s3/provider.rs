//! The standard chain of credentials. reqsign speaks to each source.
//!
//! The library's own chain goes on to the next source after an error, and so to another identity. Here the first source that is
//! configured is the only one that the command ever asks.

use super::{
    config::{Config, property},
    effects::Shell,
    failure::without_secrets,
};
use crate::{Error, Result, base::sqlstate::SqlState, env::shutdown};
use futures_lite::future::block_on;
use reqsign_aws_v4::{
    AssumeRoleCredentialProvider, AssumeRoleWithWebIdentityCredentialProvider, Credential, ECSCredentialProvider,
    IMDSv2CredentialProvider, ProcessCredentialProvider, Profile, ProfileCredentialProvider, RequestSigner,
    SSOCredentialProvider, SharedConfig, StaticCredentialProvider,
};
use reqsign_core::{Context, HttpSend, ProvideCredential, Signer};
use std::{
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
    time::Duration,
};
use ureq::http::Uri;

const KEY_ID: &str = "AWS_ACCESS_KEY_ID";
const SECRET_KEY: &str = "AWS_SECRET_ACCESS_KEY";
const TOKEN_FILE: &str = "AWS_WEB_IDENTITY_TOKEN_FILE";
const RELATIVE_URI: &str = "AWS_CONTAINER_CREDENTIALS_RELATIVE_URI";
const FULL_URI: &str = "AWS_CONTAINER_CREDENTIALS_FULL_URI";
/// The properties by which a profile claims to have credentials, even if it lacks the rest.
const CLAIMS: [&str; 10] = [
    "role_arn",
    "source_profile",
    "web_identity_token_file",
    "aws_access_key_id",
    "aws_secret_access_key",
    "sso_session",
    "sso_start_url",
    "sso_account_id",
    "credential_process",
    "login_session",
];
/// Where the agents of ECS and of EKS Pod Identity listen.
const CONTAINER_AGENTS: [IpAddr; 3] = [
    IpAddr::V4(Ipv4Addr::new(169, 254, 170, 2)),
    IpAddr::V4(Ipv4Addr::new(169, 254, 170, 23)),
    IpAddr::V6(Ipv6Addr::new(0xfd00, 0xec2, 0, 0, 0, 0, 0, 0x23)),
];
const SESSION_NAME: &str = "distdb";
/// How many roles may be assumed one through the other.
const ROLES_MAX: usize = 8;
const FIRST_ATTEMPTS: u32 = 3;
const FIRST_PAUSE: Duration = Duration::from_millis(200);

type Fetched = reqsign_core::Result<Credential>;

/// In the order of the chain.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Source {
    Variables,
    Profile,
    WebIdentity,
    Container,
    Instance,
}

pub(super) struct Provider {
    source: Source,
    config: Config,
    context: Context,
    region: String,
    process_timeout: Duration,
    /// Keeps the access token that it has refreshed.
    sso: SSOCredentialProvider,
}

fn invalid(message: impl Into<String>) -> reqsign_core::Error {
    reqsign_core::Error::config_invalid(message)
}

fn choose(config: &Config) -> Result<Source> {
    let has = |name: &str| config.variable(name).is_some();
    if has(KEY_ID) || has(SECRET_KEY) {
        return Ok(Source::Variables);
    }
    config.check_files()?;
    if CLAIMS.iter().any(|name| property(&config.profile, name).is_some()) {
        return Ok(Source::Profile);
    }
    let name = config.profile.name();
    if name != "default" && !config.has_profile() {
        let message = format!("the profile \"{}\" does not exist", name.escape_debug());
        return Err(Error::new(SqlState::INVALID_AUTHORIZATION_SPECIFICATION, message).with_hint(
            "Correct AWS_PROFILE, and check that this user can read ~/.aws/config and ~/.aws/credentials.",
        ));
    }
    Ok(match (has(TOKEN_FILE), has(RELATIVE_URI) || has(FULL_URI)) {
        (true, _) => Source::WebIdentity,
        (false, true) => Source::Container,
        (false, false) => Source::Instance,
    })
}

impl Provider {
    /// Chooses the source. It makes no request.
    pub fn new(config: Config, region: &str, http: impl HttpSend, process_timeout: Duration) -> Result<Provider> {
        let (source, context) = (choose(&config)?, config.context.clone().with_http_send(http));
        let (region, sso) = (region.to_owned(), SSOCredentialProvider::new());
        Ok(Provider { source, config, context, region, process_timeout, sso })
    }

    /// Whether the source can ever give other credentials.
    pub fn can_renew(&self) -> bool {
        self.source != Source::Variables
    }

    /// What messages call the source.
    pub fn name(&self) -> String {
        match self.source {
            Source::Variables => "the variables".into(),
            Source::Profile => format!("the profile \"{}\"", self.config.profile.name().escape_debug()),
            Source::WebIdentity => "the web identity".into(),
            Source::Container => "the container's role".into(),
            Source::Instance => "the instance's role".into(),
        }
    }

    /// The credentials that a command begins with. It gives up soon, since the cause is most likely the setup.
    pub fn first(&self) -> Result<Credential> {
        let mut attempts = 1;
        loop {
            let error = match self.fetch() {
                Ok(credential) => return Ok(credential),
                Err(error) => error,
            };
            let is_no_instance = self.source == Source::Instance && cause_of(&error).is_some();
            if !error.is_retryable() || is_no_instance || attempts == FIRST_ATTEMPTS || shutdown::pause(FIRST_PAUSE) {
                return Err(self.explain(&error, error.is_retryable() && !is_no_instance));
            }
            attempts += 1;
        }
    }

    fn explain(&self, error: &reqsign_core::Error, is_outage: bool) -> Error {
        let state =
            if is_outage { SqlState::CONNECTION_FAILURE } else { SqlState::INVALID_AUTHORIZATION_SPECIFICATION };
        let hint = match self.source {
            Source::Variables => "Set both AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or neither.",
            Source::Profile => {
                "Check that profile in ~/.aws/config and ~/.aws/credentials, or choose another with AWS_PROFILE."
            }
            Source::WebIdentity => "Check AWS_WEB_IDENTITY_TOKEN_FILE, AWS_ROLE_ARN and the role's trust policy.",
            Source::Container => "Check the role of the task or pod, and the AWS_CONTAINER_* variables.",
            Source::Instance => {
                let detail = "The variables and the profile name none, nor a web identity or a container's role.";
                return Error::new(state, "no credentials for object storage were found")
                    .with_detail(format!("{detail} The instance's role gives none: {}.", describe(error)))
                    .with_hint(
                        "Set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or AWS_PROFILE, or give the machine a role.",
                    );
            }
        };
        Error::new(state, format!("cannot get credentials from {}: {}", self.name(), describe(error))).with_hint(hint)
    }

    /// Asks the source, and reads its files anew.
    pub fn fetch(&self) -> Fetched {
        let credential = match self.source {
            Source::Variables => self.of_variables(),
            Source::Profile => self.of_profile(self.config.profile.name(), 0),
            Source::WebIdentity => self.of_web_identity(
                self.required("AWS_ROLE_ARN")?,
                self.required(TOKEN_FILE)?,
                self.config.variable("AWS_ROLE_SESSION_NAME"),
            ),
            Source::Container => self.of_container(),
            Source::Instance => self.of_instance(),
        }?;
        if credential.access_key_id.is_empty() || credential.secret_access_key.is_empty() {
            return Err(invalid("a key is empty"));
        }
        Ok(credential)
    }

    fn required(&self, name: &str) -> reqsign_core::Result<String> {
        self.config.variable(name).ok_or_else(|| invalid(format!("{name} is not set")))
    }

    /// `lack` says why the provider may have none.
    fn ask(&self, provider: impl ProvideCredential<Credential = Credential>, lack: &str) -> Fetched {
        block_on(provider.provide_credential(&self.context))?.ok_or_else(|| invalid(lack))
    }

    fn of_variables(&self) -> Fetched {
        Ok(Credential {
            access_key_id: self.required(KEY_ID)?,
            secret_access_key: self.required(SECRET_KEY)?,
            session_token: self.config.variable("AWS_SESSION_TOKEN"),
            expires_in: None,
        })
    }

    /// `depth` counts the roles that wait for these credentials.
    fn of_profile(&self, name: &str, depth: usize) -> Fetched {
        let profile = block_on(SharedConfig::new().with_profile(name).load(&self.context))?;
        let has = |name: &str| property(&profile, name).is_some();
        // As a source, a profile gives its own keys. So it can be the source of its own role.
        if let Some(role) = property(&profile, "role_arn").filter(|_| depth == 0 || !has("aws_access_key_id")) {
            self.of_role(&profile, role, depth)
        } else if has("aws_access_key_id") {
            self.ask(ProfileCredentialProvider::new().with_profile(name), "aws_secret_access_key is not set")
        } else if has("sso_session") || has("sso_start_url") {
            self.ask(self.sso.clone().with_profile(name), "the settings of SSO belong in the config file")
        } else if let Some(line) = property(&profile, "credential_process") {
            let context = self.context.clone().with_command_execute(Shell { line, timeout: self.process_timeout });
            let provider = ProcessCredentialProvider::new().with_command("sh");
            block_on(provider.provide_credential(&context))?.ok_or_else(|| invalid("the process has given none"))
        } else if has("login_session") {
            Err(invalid("login_session is not supported; a credential_process can export its credentials"))
        } else {
            Err(invalid(format!("the profile \"{name}\" has no credentials")))
        }
    }

    fn of_role(&self, profile: &Profile, role: String, depth: usize) -> Fetched {
        let get = |name: &str| property(profile, name);
        if get("mfa_serial").is_some() {
            return Err(invalid("mfa_serial is not supported; a credential_process can ask for the code"));
        }
        let sources = (get("source_profile"), get("credential_source"), get("web_identity_token_file"));
        let source = match (sources.0.as_deref(), sources.1.as_deref(), sources.2) {
            (None, None, Some(file)) => return self.of_web_identity(role, file, get("role_session_name")),
            (Some(_), None, _) if depth == ROLES_MAX => {
                Err(invalid(format!("source_profile leads in a circle, or through over {ROLES_MAX} roles")))
            }
            (Some(name), None, _) => self.of_profile(name, depth + 1),
            (None, Some("Environment"), _) => self.of_variables(),
            (None, Some("EcsContainer"), _) => self.of_container(),
            (None, Some("Ec2InstanceMetadata"), _) => self.of_instance(),
            _ => Err(invalid(
                "role_arn needs one of source_profile, web_identity_token_file, or credential_source with \
                 Environment, EcsContainer or Ec2InstanceMetadata",
            )),
        }?;
        let keys = StaticCredentialProvider::new(&source.access_key_id, &source.secret_access_key);
        let tokens = source.session_token.iter().filter(|token| !token.is_empty());
        let keys = tokens.fold(keys, |keys, token| keys.with_session_token(token));
        let signer = Signer::new(self.context.clone(), keys, RequestSigner::new("sts", &self.region));
        let mut provider = AssumeRoleCredentialProvider::new(role, signer)
            .with_role_session_name(get("role_session_name").unwrap_or_else(|| SESSION_NAME.into()))
            .with_region(self.region.clone())
            .with_regional_sts_endpoint();
        if let Some(id) = get("external_id") {
            provider = provider.with_external_id(id);
        }
        if let Some(text) = get("duration_seconds") {
            let seconds = text.parse().map_err(|_| invalid("duration_seconds is not a number"))?;
            provider = provider.with_duration_seconds(seconds);
        }
        self.ask(provider, "STS has given none")
    }

    fn of_web_identity(&self, role: String, token_file: String, session: Option<String>) -> Fetched {
        let provider = AssumeRoleWithWebIdentityCredentialProvider::with_config(role, token_file.into())
            .with_role_session_name(session.unwrap_or_else(|| SESSION_NAME.into()))
            .with_region(self.region.clone())
            .with_regional_sts_endpoint();
        self.ask(provider, "STS has given none")
    }

    /// As in the SDKs, the relative URI goes before the full one, and the token's file before the token.
    fn of_container(&self) -> Fetched {
        let mut provider = ECSCredentialProvider::new();
        match (self.config.variable(RELATIVE_URI), self.config.variable(FULL_URI)) {
            (Some(path), _) if path.starts_with('/') => provider = provider.with_relative_uri(path),
            (Some(_), _) => return Err(invalid(format!("{RELATIVE_URI} must begin with /"))),
            (None, Some(uri)) if !is_private(&uri) => {
                return Err(invalid(format!("{FULL_URI} must be https, on loopback, or of the agent of ECS or EKS")));
            }
            (None, _) => {}
        }
        if let Some(file) = self.config.variable("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE") {
            provider = provider.with_auth_token_file(file);
        }
        self.ask(provider, "no variable names the container's endpoint")
    }

    /// A new provider gets a new session token, so one that the service has forgotten does no harm.
    fn of_instance(&self) -> Fetched {
        let mut provider = IMDSv2CredentialProvider::new();
        if let Some(endpoint) = self.config.setting("AWS_EC2_METADATA_SERVICE_ENDPOINT") {
            provider = provider.with_endpoint(endpoint.trim_end_matches('/'));
        }
        self.ask(provider, "AWS_EC2_METADATA_DISABLED is set")
    }
}

/// Whether no network could read the credentials that come from there.
fn is_private(uri: &str) -> bool {
    let Ok(uri) = uri.parse::<Uri>() else { return false };
    let host = uri.host().unwrap_or_default();
    let address = host.trim_matches(['[', ']']).parse::<IpAddr>();
    uri.scheme_str() == Some("https")
        || host == "localhost"
        || address.is_ok_and(|address| address.is_loopback() || CONTAINER_AGENTS.contains(&address))
}

/// Why a file or a server gave no answer. The errors of parsers are left out, since they may quote a secret.
fn cause_of(error: &reqsign_core::Error) -> Option<&reqsign_core::Error> {
    std::error::Error::source(error)?.downcast_ref()
}

/// For a message.
pub(super) fn describe(error: &reqsign_core::Error) -> String {
    let text = cause_of(error).map_or_else(|| error.to_string(), |cause| format!("{error}: {cause}"));
    without_secrets(text.trim_end_matches([' ', ':', '.']), &[])
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;
    use std::sync::{Arc, Mutex};
    use ureq::http::{Request, Response};

    /// Takes the place of the network.
    #[derive(Debug)]
    struct Recorder(Arc<Mutex<Vec<String>>>);

    impl HttpSend for Recorder {
        async fn http_send(&self, request: Request<Bytes>) -> reqsign_core::Result<Response<Bytes>> {
            self.0.lock().unwrap().push(request.uri().to_string());
            Err(reqsign_core::Error::unexpected("nobody answers"))
        }
    }

    /// Where the first fetch would send its requests, given variables without their `AWS_`.
    fn requested(variables: &str) -> Vec<String> {
        let pairs = variables.split_whitespace().filter_map(|pair| pair.split_once('='));
        let config = Config::read(pairs.map(|(name, value)| (format!("AWS_{name}"), value.to_owned())), None).unwrap();
        let uris = Arc::new(Mutex::new(Vec::new()));
        let provider = Provider::new(config, "eu-west-3", Recorder(uris.clone()), Duration::ZERO).unwrap();
        assert!(provider.fetch().is_err(), "{variables}");
        std::mem::take(&mut *uris.lock().unwrap())
    }

    #[test]
    fn each_source_has_its_standard_address() {
        let token = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&token, "token").unwrap();
        let web = format!("ROLE_ARN=role WEB_IDENTITY_TOKEN_FILE={}", token.path().display());
        let (relative, full) = ("CONTAINER_CREDENTIALS_RELATIVE_URI", "CONTAINER_CREDENTIALS_FULL_URI");
        for (variables, expected) in [
            (String::new(), Some("http://169.254.169.254/latest/api/token")),
            ("EC2_METADATA_SERVICE_ENDPOINT_MODE=IPv6".into(), Some("http://[fd00:ec2::254]/latest/api/token")),
            ("EC2_METADATA_DISABLED=true".into(), None),
            (web, Some("https://sts.eu-west-3.amazonaws.com/")),
            (format!("{relative}=/v2/a {full}=http://localhost/b"), Some("http://169.254.170.2/v2/a")),
            (format!("{relative}=.example.test/a"), None),
            (format!("{full}=http://169.254.170.23/v1"), Some("http://169.254.170.23/v1")),
            (format!("{full}=http://[fd00:ec2::23]/v1"), Some("http://[fd00:ec2::23]/v1")),
            (format!("{full}=https://example.test/v1"), Some("https://example.test/v1")),
            (format!("{full}=http://example.test/v1"), None),
            (format!("{full}=http://localhost@example.test/v1"), None),
        ] {
            assert_eq!(requested(&variables), Vec::from_iter(expected), "{variables}");
        }
    }
}
