//! The settings of S3. They come only from environment variables, never from a metadata service.

use std::sync::Arc;
use std::time::Duration;

use piccolo_tls::Files;
use rusty_s3::{Bucket, Credentials, UrlStyle};

use super::S3;
use super::client::Client;
use crate::backup::BackupError;

impl S3 {
    pub(crate) fn from_environment(
        bucket: &str,
        prefix: &str,
        timeout: Duration,
    ) -> Result<Self, BackupError> {
        let usage = |why: &str| BackupError::Usage(why.into());
        let region = variable("AWS_REGION").or_else(|| variable("AWS_DEFAULT_REGION"));
        let endpoint = variable("AWS_ENDPOINT_URL_S3").or_else(|| variable("AWS_ENDPOINT_URL"));
        let bucket = locate(bucket, region.as_deref().unwrap_or("us-east-1"), endpoint);
        let bucket = bucket.map_err(usage)?;
        let (key, secret) = variable("AWS_ACCESS_KEY_ID")
            .zip(variable("AWS_SECRET_ACCESS_KEY"))
            .ok_or_else(|| usage("S3 needs AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY"))?;
        let credentials = match variable("AWS_SESSION_TOKEN") {
            Some(token) => Credentials::new_with_token(key, secret, token),
            None => Credentials::new(key, secret),
        };
        let files = Files { ca: variable("AWS_CA_BUNDLE").map(Into::into), ..Files::default() };
        let tls = (bucket.base_url().scheme() == "https")
            .then(|| piccolo_tls::Credentials::load(&files).map(|it| Arc::new(it.client_config())))
            .transpose()
            .map_err(|error| usage(&error.to_string().replace("--tls-ca", "AWS_CA_BUNDLE")))?;
        Ok(Self { bucket, prefix: prefix.into(), credentials, client: Client::new(tls, timeout) })
    }
}

fn variable(name: &str) -> Option<String> {
    std::env::var(name).ok().map(|it| it.trim().to_owned()).filter(|it| !it.is_empty())
}

/// The errors repeat no input, since it may have a secret.
fn locate(name: &str, region: &str, endpoint: Option<String>) -> Result<Bucket, &'static str> {
    let is_name = |text: &str| {
        text.starts_with(char::is_alphanumeric)
            && text.bytes().all(|it| it.is_ascii_alphanumeric() || b"-._".contains(&it))
    };
    if !is_name(name) {
        return Err("the name of the bucket is not valid: write s3://BUCKET/PREFIX/");
    } else if !is_name(region) {
        return Err("AWS_REGION is not valid: write a name such as eu-west-1");
    }
    // The certificates of AWS do not cover a bucket with a dot as a host name.
    let has_own_host = endpoint.is_none() && !name.contains('.');
    let style = if has_own_host { UrlStyle::VirtualHost } else { UrlStyle::Path };
    let endpoint = endpoint.unwrap_or_else(|| format!("https://s3.{region}.amazonaws.com"));
    let url = endpoint.parse().ok().filter(|_| !endpoint.contains(['@', '?', '#']));
    url.and_then(|url| Bucket::new(url, style, name.to_owned(), region.to_owned()).ok())
        .ok_or("AWS_ENDPOINT_URL is not valid: write https://HOST[:PORT] or http://HOST[:PORT]")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_aws_has_buckets_as_host_names() {
        for (name, endpoint, url) in [
            ("b", None, "https://b.s3.eu-west-1.amazonaws.com/"),
            ("b.c", None, "https://s3.eu-west-1.amazonaws.com/b.c/"),
            ("b", Some("http://store:9000".into()), "http://store:9000/b/"),
        ] {
            assert_eq!(locate(name, "eu-west-1", endpoint).unwrap().base_url().as_str(), url);
        }
    }
}
