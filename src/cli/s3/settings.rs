//! The bucket, endpoint and credentials that a URL and the `AWS_*` variables name.

use crate::{Error, Result, base::sqlstate::SqlState};
use rusty_s3::{Bucket, Credentials, UrlStyle};
use std::path::PathBuf;

const ATTEMPTS: u32 = 10;
/// S3 allows keys of 1,024 bytes, and the names within a store need room.
const PREFIX_BYTES_MAX: usize = 768;
const EXPORT_HINT: &str = "Set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, for example with `aws configure export-credentials \
    --format env`, and unset AWS_PROFILE. distdb reads no profiles and asks no metadata service.";

/// Gives a variable that is set and not empty.
type Variables<'a> = &'a dyn Fn(&str) -> Option<String>;

pub struct Settings {
    pub(super) bucket: Bucket,
    /// Empty, or ending in `/`.
    pub(super) prefix: String,
    pub(super) credentials: Credentials,
    pub(super) ca_bundle: Option<PathBuf>,
    pub(super) attempts: u32,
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
    /// `place` is what follows `s3://`. It makes no request.
    pub fn read(place: &str, variable: Variables<'_>) -> Result<Settings> {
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
        let attempts =
            variable("AWS_MAX_ATTEMPTS").map_or(Some(ATTEMPTS), |text| text.parse().ok().filter(|it| *it > 0));
        Ok(Settings {
            credentials: credentials(variable)?,
            bucket: bucket(name, variable)?,
            prefix: prefix.to_owned(),
            ca_bundle: variable("AWS_CA_BUNDLE").map(PathBuf::from),
            attempts: attempts.ok_or_else(|| invalid("AWS_MAX_ATTEMPTS is not valid", "Give a number from 1 up."))?,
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

fn credentials(variable: Variables<'_>) -> Result<Credentials> {
    // A profile may name another account or endpoint.
    if variable("AWS_PROFILE").is_some() {
        return Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, "AWS_PROFILE is not supported").with_hint(EXPORT_HINT));
    }
    let required = |name: &str| variable(name).ok_or_else(|| invalid(format!("{name} is not set"), EXPORT_HINT));
    let (id, secret) = (required("AWS_ACCESS_KEY_ID")?, required("AWS_SECRET_ACCESS_KEY")?);
    Ok(match variable("AWS_SESSION_TOKEN") {
        Some(token) => Credentials::new_with_token(id, secret, token),
        None => Credentials::new(id, secret),
    })
}

fn bucket(name: &str, variable: Variables<'_>) -> Result<Bucket> {
    let endpoint = variable("AWS_ENDPOINT_URL_S3").or_else(|| variable("AWS_ENDPOINT_URL"));
    let region = variable("AWS_REGION").or_else(|| variable("AWS_DEFAULT_REGION"));
    let region = region.or_else(|| endpoint.as_ref().map(|_| "us-east-1".to_owned())).filter(|region| is_word(region));
    let hint = "Set it to the bucket's region. For another provider than AWS, set AWS_ENDPOINT_URL.";
    let region = region.ok_or_else(|| invalid("AWS_REGION does not name a region", hint))?;
    // AWS's certificates do not cover a host name with the dots of a bucket.
    let is_host_name = !name.contains(|it: char| it == '.' || it == '_' || it.is_ascii_uppercase());
    let style = match variable("AWS_S3_ADDRESSING_STYLE").as_deref().unwrap_or("auto") {
        "auto" if endpoint.is_none() && is_host_name => UrlStyle::VirtualHost,
        "auto" | "path" => UrlStyle::Path,
        "virtual" => UrlStyle::VirtualHost,
        _ => return Err(invalid("AWS_S3_ADDRESSING_STYLE is not valid", "Use auto, path or virtual.")),
    };
    let endpoint = endpoint.unwrap_or_else(|| {
        let part = |name: &str, text: &'static str| {
            if variable(name).is_some_and(|it| it.eq_ignore_ascii_case("true")) { text } else { "" }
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
            let variable = |name: &str| match name {
                "AWS_ACCESS_KEY_ID" | "AWS_SECRET_ACCESS_KEY" => Some("key".to_owned()),
                "AWS_REGION" => Some(region.to_owned()),
                _ => None,
            };
            assert_eq!(Settings::read(place, &variable).unwrap().endpoint(), endpoint);
        }
    }
}
