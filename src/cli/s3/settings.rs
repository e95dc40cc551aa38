//! The bucket and the endpoint that a URL, the `AWS_*` variables and the profile name.

use super::config::Config;
use crate::{Error, Result, base::sqlstate::SqlState};
use rusty_s3::{Bucket, UrlStyle};
use std::{
    num::{NonZeroU16, NonZeroU32},
    path::PathBuf,
    str::FromStr,
    time::Duration,
};

const ATTEMPTS: u32 = 10;
const INSTANCE_TIMEOUT_SECONDS: u16 = 2;
/// S3 allows keys of 1,024 bytes, and the names within a store need room.
const PREFIX_BYTES_MAX: usize = 768;

pub struct Settings {
    pub(super) bucket: Bucket,
    /// Empty, or ending in `/`.
    pub(super) prefix: String,
    pub(super) config: Config,
    pub(super) ca_bundle: Option<PathBuf>,
    pub(super) attempts: u32,
    pub(super) instance_timeout: Duration,
}

/// No message repeats a value, which may hold a secret by mistake.
fn invalid(message: impl Into<String>, hint: &str) -> Error {
    Error::new(SqlState::INVALID_PARAMETER_VALUE, message).with_hint(hint)
}

fn is_word(text: &str) -> bool {
    text.starts_with(|first: char| first.is_ascii_alphanumeric())
        && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-._".contains(&byte))
}

impl Settings {
    /// `place` is what follows `s3://`. `home` is where `.aws` lies. It makes no request.
    pub fn read(
        place: &str,
        variables: impl IntoIterator<Item = (String, String)>,
        home: Option<PathBuf>,
    ) -> Result<Settings> {
        let place = format!("{}/", place.trim_end_matches('/'));
        let (name, prefix) = place.split_once('/').unwrap_or_default();
        // HTTP clients and servers rewrite such paths.
        let is_rewritten = prefix.split_terminator('/').any(|segment| ["", ".", ".."].contains(&segment));
        let is_odd = prefix.contains(|it: char| it == '?' || it.is_control());
        if !is_word(name) || is_rewritten || is_odd {
            let hint =
                "Write s3://BUCKET/PREFIX, without credentials, parameters, or segments that are empty, `.` or `..`.";
            return Err(invalid("the s3:// URL is not valid", hint));
        }
        if prefix.len() > PREFIX_BYTES_MAX {
            let hint = format!("Use fewer than {PREFIX_BYTES_MAX} bytes. S3 limits a whole key to 1,024.");
            return Err(invalid("the prefix of the s3:// URL is too long", &hint));
        }
        let config = Config::read(variables, home)?;
        let attempts = number::<NonZeroU32>(&config, "AWS_MAX_ATTEMPTS")?.map_or(ATTEMPTS, NonZeroU32::get);
        let seconds = number::<NonZeroU16>(&config, "AWS_METADATA_SERVICE_TIMEOUT")?;
        Ok(Settings {
            bucket: bucket(name, &config)?,
            prefix: prefix.to_owned(),
            ca_bundle: config.setting("AWS_CA_BUNDLE").map(PathBuf::from),
            attempts,
            instance_timeout: Duration::from_secs(seconds.map_or(INSTANCE_TIMEOUT_SECONDS, NonZeroU16::get).into()),
            config,
        })
    }

    /// The `s3://` URL of an object or folder.
    pub fn url(&self, name: &str) -> String {
        format!("s3://{}/{}{name}", self.bucket.name(), self.prefix).trim_end_matches('/').to_owned()
    }

    /// Where requests go.
    pub fn endpoint(&self) -> &str {
        self.bucket.base_url().as_str()
    }
}

fn number<T: FromStr>(config: &Config, name: &str) -> Result<Option<T>> {
    let parsed = config.setting(name).map(|text| text.parse()).transpose();
    parsed.map_err(|_| invalid(format!("{name} is not valid"), "Give a whole number from 1 up."))
}

fn bucket(name: &str, config: &Config) -> Result<Bucket> {
    let (endpoint, region) = (config.s3_endpoint(), config.profile.region().map(str::to_owned));
    let region = region.or_else(|| endpoint.as_ref().map(|_| "us-east-1".to_owned())).filter(|region| is_word(region));
    let hint = "Set it, or `region` in the profile, to the bucket's region. For another provider than AWS, set AWS_ENDPOINT_URL.";
    let region = region.ok_or_else(|| invalid("AWS_REGION does not name a region", hint))?;
    // AWS's certificates do not cover a host name with the dots of a bucket.
    let is_host_name = !name.contains(|it: char| it == '.' || it == '_' || it.is_ascii_uppercase());
    let style = match config.addressing_style().as_deref().unwrap_or("auto") {
        "auto" if endpoint.is_none() && is_host_name => UrlStyle::VirtualHost,
        "auto" | "path" => UrlStyle::Path,
        "virtual" => UrlStyle::VirtualHost,
        _ => return Err(invalid("AWS_S3_ADDRESSING_STYLE is not valid", "Use auto, path or virtual.")),
    };
    let endpoint = endpoint.unwrap_or_else(|| {
        let part = |name: &str, text: &'static str| {
            if config.setting(name).is_some_and(|it| it.eq_ignore_ascii_case("true")) { text } else { "" }
        };
        let (fips, dual) = (part("AWS_USE_FIPS_ENDPOINT", "-fips"), part("AWS_USE_DUALSTACK_ENDPOINT", ".dualstack"));
        let domain = match region.split('-').next() {
            Some("cn") => "com.cn",
            Some("eusc") => "eu",
            _ => "com",
        };
        format!("https://s3{fips}{dual}.{region}.amazonaws.{domain}")
    });
    let url = endpoint.parse().ok().filter(|_| !endpoint.contains(['@', '?', '#']));
    url.and_then(|url| Bucket::new(url, style, name.to_owned(), region).ok()).ok_or_else(|| {
        invalid(
            "AWS_ENDPOINT_URL is not valid",
            "Write https://HOST[:PORT] or http://HOST[:PORT], without credentials.",
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_endpoint_follows_from_the_bucket_and_the_region() {
        for (place, region, endpoint) in [
            ("acme/db", "eu-west-3", "https://acme.s3.eu-west-3.amazonaws.com/"),
            ("acme.org/db", "eu-west-3", "https://s3.eu-west-3.amazonaws.com/acme.org/"),
            ("acme", "cn-north-1", "https://acme.s3.cn-north-1.amazonaws.com.cn/"),
            ("acme", "eusc-de-east-1", "https://acme.s3.eusc-de-east-1.amazonaws.eu/"),
        ] {
            let variables = [("AWS_REGION".to_owned(), region.to_owned())];
            assert_eq!(Settings::read(place, variables, None).unwrap().endpoint(), endpoint);
        }
    }
}
