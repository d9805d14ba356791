//! The URL of a bucket or of a source of credentials.

use std::net::IpAddr;

use ureq::http::Uri;

#[derive(Clone)]
pub(super) struct Endpoint {
    pub(super) has_tls: bool,
    /// The host, and the port unless it is the default.
    pub(super) authority: String,
    /// The host, if it is not a name.
    pub(super) address: Option<IpAddr>,
    pub(super) path: String,
}

impl Endpoint {
    pub(super) fn parse(url: &str) -> Option<Self> {
        let uri: Uri = url.parse().ok().filter(|_| !url.contains(['@', '#']))?;
        let (has_tls, default_port) = match uri.scheme_str()? {
            "https" => (true, 443),
            "http" => (false, 80),
            _ => return None,
        };
        let host = uri.host().filter(|it| !it.is_empty())?.to_ascii_lowercase();
        let has_port = uri.authority()?.as_str().trim_end_matches(':').len() > host.len();
        let port = if has_port { uri.port_u16()? } else { default_port };
        let address = host.trim_matches(['[', ']']).parse().ok();
        let authority = if port == default_port { host } else { format!("{host}:{port}") };
        Some(Self { has_tls, authority, address, path: uri.path_and_query()?.to_string() })
    }

    /// The `custom` URL, or else that of AWS. No error repeats its input, which may have a secret.
    pub(super) fn of_service(
        service: &str,
        region: &str,
        custom: Option<&str>,
    ) -> Result<Self, &'static str> {
        if !is_name(region) {
            return Err("AWS_REGION is not valid: write a name such as eu-west-1");
        }
        let suffix = if region.starts_with("cn-") { ".cn" } else { "" };
        let aws = format!("https://{service}.{region}.amazonaws.com{suffix}");
        let url = format!("{}/", custom.unwrap_or(&aws).trim_end_matches('/'));
        Self::parse(&url)
            .filter(|_| !url.contains('?'))
            .ok_or("AWS_ENDPOINT_URL is not valid: write https://HOST[:PORT] or http://HOST[:PORT]")
    }

    pub(super) fn of_bucket(
        name: &str,
        region: &str,
        custom: Option<&str>,
        style: Option<&str>,
    ) -> Result<Self, &'static str> {
        if !is_name(name) {
            return Err("the name of the bucket is not valid: write s3://BUCKET/PREFIX/");
        }
        let service = Self::of_service("s3", region, custom)?;
        let is_virtual = match style {
            // The certificates of AWS do not cover a bucket with a dot as a host name.
            None | Some("auto") => custom.is_none() && !name.contains('.'),
            Some("virtual") => service.address.is_none(),
            Some("path") => false,
            _ => return Err("PICCOLO_S3_ADDRESSING_STYLE must be auto, path or virtual"),
        };
        Ok(if is_virtual {
            Self { authority: format!("{name}.{}", service.authority), ..service }
        } else {
            Self { path: format!("{}{name}/", service.path), ..service }
        })
    }

    pub(super) fn url(&self) -> String {
        format!("http{}://{}{}", if self.has_tls { "s" } else { "" }, self.authority, self.path)
    }
}

fn is_name(text: &str) -> bool {
    text.starts_with(char::is_alphanumeric)
        && text.bytes().all(|it| it.is_ascii_alphanumeric() || b"-._".contains(&it))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bucket_is_a_host_name_at_aws_or_on_request() {
        for (name, custom, style, url) in [
            ("b", None, None, "https://b.s3.eu-west-1.amazonaws.com/"),
            ("b.c", None, None, "https://s3.eu-west-1.amazonaws.com/b.c/"),
            ("b", Some("http://store:9000/s3"), None, "http://store:9000/s3/b/"),
            ("b", Some("https://Store:443/"), Some("virtual"), "https://b.store/"),
            ("b", Some("http://[::1]:9000"), Some("virtual"), "http://[::1]:9000/b/"),
        ] {
            assert_eq!(Endpoint::of_bucket(name, "eu-west-1", custom, style).unwrap().url(), url);
        }
    }

    #[test]
    fn malformed_urls_are_refused() {
        for url in ["a:1", "ftp://a", "http://", "http://a:99999", "http://u:p@a", "http://a?b"] {
            assert!(Endpoint::of_service("s3", "auto", Some(url)).is_err(), "{url}");
        }
    }
}
