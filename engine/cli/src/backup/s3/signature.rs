//! AWS Signature Version 4, for S3 and the Security Token Service.

use jiff::Timestamp;
use ring::{digest, hmac};

use super::credentials::Credentials;
use super::endpoint::Endpoint;
use super::request::{Request, encode};

const ALGORITHM: &str = "AWS4-HMAC-SHA256";

pub(super) fn sign(
    request: Request,
    endpoint: &Endpoint,
    region: &str,
    service: &str,
    credentials: &Credentials,
    now: Timestamp,
) -> Request {
    let time = now.strftime("%Y%m%dT%H%M%SZ").to_string();
    let mut request = request.header("host", &endpoint.authority).header("x-amz-date", &time);
    request.headers.extend(credentials.token.clone().map(|it| ("x-amz-security-token", it)));

    let Request { method, path, query, headers, payload_hash, .. } = &request;
    let names = headers.keys().copied().collect::<Vec<_>>().join(";");
    let mut lines = vec![method.to_string(), format!("{}{path}", endpoint.path), encode(query)];
    lines.extend(headers.iter().map(|(name, value)| format!("{name}:{value}")));
    lines.extend([String::new(), names.clone(), payload_hash.clone()]);

    let scope = format!("{}/{region}/{service}/aws4_request", now.strftime("%Y%m%d"));
    let text = format!("{ALGORITHM}\n{time}\n{scope}\n{}", sha256(lines.join("\n").as_bytes()));
    let secret = format!("AWS4{}", credentials.secret).into_bytes();
    let signature = hex(&scope.split('/').chain([text.as_str()]).fold(secret, |key, data| {
        hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, &key), data.as_bytes()).as_ref().to_vec()
    }));
    let credential = format!("Credential={}/{scope}", credentials.key);
    let value = format!("{ALGORITHM} {credential}, SignedHeaders={names}, Signature={signature}");
    request.header("authorization", value)
}

pub(super) fn sha256(bytes: &[u8]) -> String {
    hex(digest::digest(&digest::SHA256, bytes).as_ref())
}

fn hex(bytes: &[u8]) -> String {
    let digits = bytes.iter().flat_map(|it| [it >> 4, it & 15]);
    digits.filter_map(|it| char::from_digit(it.into(), 16)).collect()
}
