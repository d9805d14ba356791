//! Why a request to S3 failed. No message has the URL, which holds the signature.

use std::fmt;
use std::io::ErrorKind;

use ureq::Error;
use ureq::http::{Response, StatusCode};

pub(super) enum Failure {
    Transport(Error),
    /// With S3's error code, if the reply has one.
    Refused(StatusCode, Option<String>),
    Malformed,
}

impl Failure {
    pub(super) fn refused(reply: &Response<Vec<u8>>) -> Self {
        let body = String::from_utf8_lossy(reply.body());
        let code = body.split_once("<Code>").map(|(_, rest)| {
            rest.chars().take_while(char::is_ascii_alphanumeric).take(64).collect()
        });
        Self::Refused(reply.status(), code)
    }

    pub(super) fn is_transient(&self) -> bool {
        let Self::Refused(status, code) = self else { return true };
        matches!(status.as_u16(), 408 | 429 | 500 | 502..)
            || code.as_deref() == Some("RequestTimeout")
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Transport(Error::Io(error)) if error.kind() != ErrorKind::WouldBlock => {
                // The TLS code names the flag of the nodes' authority.
                out.write_str(&error.to_string().replace("--tls-ca", "AWS_CA_BUNDLE"))
            }
            Self::Transport(Error::Io(_) | Error::Timeout(_)) => out.write_str("timed out"),
            Self::Transport(_) | Self::Malformed => {
                out.write_str("the reply is not one of S3 (check AWS_ENDPOINT_URL)")
            }
            Self::Refused(status, code) => {
                let advice = match (status.as_u16(), code.as_deref()) {
                    (_, Some("InvalidAccessKeyId")) => " (check AWS_ACCESS_KEY_ID)",
                    (_, Some("SignatureDoesNotMatch")) => " (check AWS_SECRET_ACCESS_KEY)",
                    (_, Some("ExpiredToken" | "InvalidToken")) => " (check AWS_SESSION_TOKEN)",
                    (_, Some("NoSuchBucket")) => " (create the bucket first)",
                    (300..400, _) | (_, Some("AuthorizationQueryParametersError")) => {
                        " (check AWS_REGION)"
                    }
                    (401 | 403, _) => " (check the key's permissions, and this machine's clock)",
                    (400..500, None) => " (check AWS_ENDPOINT_URL)",
                    _ => "",
                };
                write!(out, "{}{advice}", code.clone().unwrap_or_else(|| status.to_string()))
            }
        }
    }
}
