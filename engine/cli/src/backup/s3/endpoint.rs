//! The URL of a bucket or of a source of credentials.

use std::net::IpAddr;

use ureq::http::Uri;

/// Which of the endpoints of AWS in a region to use.
#[derive(Clone, Copy, Default)]
pub(super) struct Variant {
    pub(super) is_fips: bool,
    pub(super) is_dual_stack: bool,
}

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
        variant: Variant,
        custom: Option<&str>,
    ) -> Result<Self, &'static str> {
        if !is_name(region) {
            return Err("AWS_REGION is not valid: write a name such as eu-west-1");
        }
        let url = custom.map(String::from).or_else(|| aws_url(service, region, variant));
        let url = url.ok_or(
            "the endpoint for this region is not known: set AWS_ENDPOINT_URL_S3, and for a role \
             also AWS_ENDPOINT_URL_STS",
        )?;
        let url = format!("{}/", url.trim_end_matches('/'));
        Self::parse(&url)
            .filter(|_| !url.contains('?'))
            .ok_or("AWS_ENDPOINT_URL is not valid: write https://HOST[:PORT] or http://HOST[:PORT]")
    }

    pub(super) fn of_bucket(
        name: &str,
        region: &str,
        variant: Variant,
        custom: Option<&str>,
        style: Option<&str>,
    ) -> Result<Self, &'static str> {
        if !is_name(name) {
            return Err("the name of the bucket is not valid: write s3://BUCKET/PREFIX/");
        }
        let service = Self::of_service("s3", region, variant, custom)?;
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

/// `None` for the sovereign and isolated partitions, each of which has its own domain, and for FIPS
/// in China.
fn aws_url(service: &str, region: &str, variant: Variant) -> Option<String> {
    let (is_china, is_s3) = (region.starts_with("cn-"), service == "s3");
    if region.starts_with("eusc-") || region.contains("-iso") || is_china && variant.is_fips {
        return None;
    }
    let is_always_fips = !is_s3 && !variant.is_dual_stack && region.starts_with("us-gov-");
    let fips = if variant.is_fips && !is_always_fips { "-fips" } else { "" };
    let dual_stack = if variant.is_dual_stack && is_s3 { ".dualstack" } else { "" };
    let domain = match (variant.is_dual_stack && !is_s3, is_china) {
        (false, false) => "amazonaws.com",
        (false, true) => "amazonaws.com.cn",
        (true, false) => "api.aws",
        (true, true) => "api.amazonwebservices.com.cn",
    };
    Some(format!("https://{service}{fips}{dual_stack}.{region}.{domain}"))
}

pub(super) fn is_name(text: &str) -> bool {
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
            let bucket = Endpoint::of_bucket(name, "eu-west-1", Variant::default(), custom, style);
            assert_eq!(bucket.unwrap().url(), url);
        }
    }

    #[test]
    fn fips_and_dual_stack_hosts_are_those_of_botocore() {
        for (service, region, is_fips, is_dual_stack, host) in [
            ("s3", "us-east-2", true, true, "s3-fips.dualstack.us-east-2.amazonaws.com"),
            ("s3", "us-gov-west-1", true, false, "s3-fips.us-gov-west-1.amazonaws.com"),
            ("s3", "cn-north-1", false, true, "s3.dualstack.cn-north-1.amazonaws.com.cn"),
            ("sts", "us-east-2", true, false, "sts-fips.us-east-2.amazonaws.com"),
            ("sts", "us-east-2", false, true, "sts.us-east-2.api.aws"),
            ("sts", "us-gov-west-1", true, false, "sts.us-gov-west-1.amazonaws.com"),
            ("sts", "us-gov-west-1", true, true, "sts-fips.us-gov-west-1.api.aws"),
            ("sts", "cn-north-1", false, true, "sts.cn-north-1.api.amazonwebservices.com.cn"),
        ] {
            let url = aws_url(service, region, Variant { is_fips, is_dual_stack });
            assert_eq!(url, Some(format!("https://{host}")));
        }
    }

    #[test]
    fn a_region_with_an_unknown_domain_needs_a_url() {
        for region in ["eusc-de-east-1", "us-iso-east-1", "us-isob-east-1", "eu-isoe-west-1"] {
            let endpoint = |url| Endpoint::of_service("s3", region, Variant::default(), url);
            assert!(endpoint(None).is_err() && endpoint(Some("https://store")).is_ok(), "{region}");
        }
    }

    #[test]
    fn malformed_urls_are_refused() {
        for url in ["a:1", "ftp://a", "http://", "http://a:99999", "http://u:p@a", "http://a?b"] {
            assert!(
                Endpoint::of_service("s3", "auto", Variant::default(), Some(url)).is_err(),
                "{url}"
            );
        }
    }
}
