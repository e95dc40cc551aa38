//! The `AWS_*` variables, and the profiles in `~/.aws/config` and `~/.aws/credentials`.

use super::effects::{Crypto, Files};
use crate::{Error, Result, base::sqlstate::SqlState, env::private};
use futures_lite::future::block_on;
use reqsign_aws_v4::{Profile, SharedConfig};
use reqsign_core::{Context, StaticEnv};
use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
};

#[derive(Clone)]
pub(super) struct Config {
    /// Has the variables and reads files. It can make no request.
    pub context: Context,
    /// The one that `AWS_PROFILE` names, or else `default`, as it was at the start. It is empty if it does not exist.
    pub profile: Profile,
}

impl Config {
    /// An empty variable counts as unset.
    pub fn read(variables: impl IntoIterator<Item = (String, String)>, home_dir: Option<PathBuf>) -> Result<Config> {
        let mut chosen: BTreeMap<String, String> =
            variables.into_iter().filter(|(name, value)| name.starts_with("AWS_") && !value.is_empty()).collect();
        if let Some(name) = chosen.remove("AWS_DEFAULT_PROFILE") {
            chosen.entry("AWS_PROFILE".into()).or_insert(name);
        }
        let envs = chosen.into_iter().collect();
        let context = Context::new().with_env(StaticEnv { home_dir, envs }).with_file_read(Files).with_crypto(Crypto);
        let profile = block_on(SharedConfig::new().load(&context)).map_err(|cause| {
            Error::new(SqlState::INVALID_PARAMETER_VALUE, cause.to_string()).with_hint(format!(
                "Correct {} or {}.",
                config_file(&context),
                credentials_file(&context)
            ))
        })?;
        Ok(Config { context, profile })
    }

    pub fn variable(&self, name: &str) -> Option<String> {
        self.context.env_var(name)
    }

    /// A variable such as `AWS_CA_BUNDLE`, or else the profile's property of that name, `ca_bundle`.
    pub fn setting(&self, name: &str) -> Option<String> {
        self.variable(name).or_else(|| property(&self.profile, name.strip_prefix("AWS_")?))
    }

    pub fn s3_endpoint(&self) -> Option<String> {
        let of_service = || {
            // The library gives no access to `[services NAME]`, but takes any section of a credentials file as a profile.
            let section = format!("services {}", property(&self.profile, "services")?);
            let loader = SharedConfig::new().with_credentials_file(config_file(&self.context)).with_profile(section);
            s3_property(&block_on(loader.load(&self.context)).ok()?, "endpoint_url")
        };
        let of_variables = self.variable("AWS_ENDPOINT_URL_S3").or_else(|| self.variable("AWS_ENDPOINT_URL"));
        of_variables.or_else(of_service).or_else(|| property(&self.profile, "endpoint_url"))
    }

    pub fn addressing_style(&self) -> Option<String> {
        self.variable("AWS_S3_ADDRESSING_STYLE").or_else(|| s3_property(&self.profile, "addressing_style"))
    }

    /// Fails if either file exists but cannot be read. The library takes such a file for an empty one.
    pub fn check_files(&self) -> Result<()> {
        let paths = [config_file(&self.context), credentials_file(&self.context)];
        for path in paths.iter().filter_map(|path| self.context.expand_home_dir(path)) {
            if private::exists(Path::new(&path))
                && let Err(cause) = block_on(self.context.file_read(&path))
            {
                let message = format!("cannot read {}: {cause}", path.escape_debug());
                return Err(Error::new(SqlState::INVALID_AUTHORIZATION_SPECIFICATION, message).with_hint(
                    "Let this user read it, or set AWS_CONFIG_FILE or AWS_SHARED_CREDENTIALS_FILE to /dev/null.",
                ));
            }
        }
        Ok(())
    }

    /// Whether either file has a section for the chosen profile.
    pub fn has_profile(&self) -> bool {
        let has_section = |path: String, title: String| {
            let path = self.context.expand_home_dir(&path);
            let text = path.and_then(|path| block_on(self.context.file_read_as_string(&path)).ok()).unwrap_or_default();
            let mut titles = text.lines().filter_map(|line| Some(line.strip_prefix('[')?.split_once(']')?.0));
            titles.any(|found| found.split_whitespace().eq(title.split_whitespace()))
        };
        let name = self.profile.name();
        has_section(config_file(&self.context), format!("profile {name}"))
            || has_section(credentials_file(&self.context), name.to_owned())
    }
}

fn config_file(context: &Context) -> String {
    context.env_var("AWS_CONFIG_FILE").unwrap_or_else(|| "~/.aws/config".into())
}

fn credentials_file(context: &Context) -> String {
    context.env_var("AWS_SHARED_CREDENTIALS_FILE").unwrap_or_else(|| "~/.aws/credentials".into())
}

/// `None` if it is empty.
pub(super) fn property(profile: &Profile, name: &str) -> Option<String> {
    profile.get(name).filter(|value| !value.is_empty()).map(str::to_owned)
}

/// One of the indented lines below `s3 =`.
fn s3_property(profile: &Profile, name: &str) -> Option<String> {
    let mut pairs = profile.get("s3")?.lines().filter_map(|line| line.split_once('='));
    pairs.rfind(|(key, _)| key.trim().eq_ignore_ascii_case(name)).map(|(_, value)| value.trim().to_owned())
}
