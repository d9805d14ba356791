//! Why a request failed, in words that hold no secret.

use std::fmt;
use std::io::ErrorKind;

use piccolo_program::text::escaped;
use ureq::Error;
use ureq::http::StatusCode;

use super::endpoint::is_name;
use super::http::{Reply, header};
use super::xml;
use crate::http::percent_encoded;

/// Enough for a denial that names a role, an action, a resource and a policy.
const MESSAGE_CHARACTERS_MAX: usize = 500;
/// A longer run of letters and digits may be a signature or a piece of a token.
const WORD_BYTES_MAX: usize = 39;

pub(super) enum Failure {
    Transport(Error),
    /// The code and the message are empty if the reply has none.
    Refused {
        status: StatusCode,
        code: String,
        message: String,
        /// That of the bucket, if the reply names it.
        region: Option<String>,
    },
    Malformed,
    /// A variable, file or program cannot be used, as this text explains.
    Setting(String),
    /// The named source has given no credentials.
    Credentials(&'static str, Box<Self>),
}

impl Failure {
    /// `None` for a success. S3 can report an error in the body of a reply with status 200.
    pub(super) fn of(reply: &Reply, secrets: &[&str]) -> Option<Self> {
        let (status, error) = (reply.status(), xml::error(reply.body()));
        let (code, message) = if status.is_success() { error? } else { error.unwrap_or_default() };
        let code = code.chars().take_while(char::is_ascii_alphanumeric).take(64).collect();
        let region = redact(header(reply, "x-amz-bucket-region").into(), secrets);
        let region = is_name(&region).then_some(region);
        Some(Self::Refused { status, code, message: redact(message, secrets), region })
    }

    pub(super) fn status(&self) -> Option<StatusCode> {
        if let Self::Refused { status, .. } = self { Some(*status) } else { None }
    }

    pub(super) fn code(&self) -> Option<&str> {
        if let Self::Refused { code, .. } = self { Some(code) } else { None }
    }

    pub(super) fn is_transient(&self) -> bool {
        const CODES: &[&str] = &[
            "BadDigest",
            "ConditionalRequestConflict",
            "IDPCommunicationError",
            "IncompleteBody",
            "InvalidDigest",
            "InvalidIdentityToken",
            "OperationAborted",
            "RequestTimeout",
            "Throttling",
            "ThrottlingException",
        ];
        match self {
            Self::Transport(_) | Self::Malformed => true,
            Self::Setting(_) => false,
            Self::Credentials(_, cause) => cause.is_transient(),
            Self::Refused { status, code, .. } => {
                matches!(status.as_u16(), 200 | 408 | 429 | 500 | 502..)
                    || CODES.contains(&code.as_str())
            }
        }
    }

    /// Whether a wrong endpoint or token would cause this transient failure too.
    pub(super) fn may_be_misconfiguration(&self) -> bool {
        match self {
            Self::Transport(_) | Self::Malformed => true,
            Self::Credentials(_, cause) => cause.code() == Some("InvalidIdentityToken"),
            Self::Refused { .. } | Self::Setting(_) => false,
        }
    }

    /// Whether another request for the object has overlapped a conditional write.
    pub(super) fn is_conflict(&self) -> bool {
        self.code() == Some("ConditionalRequestConflict")
    }

    pub(super) fn may_need_new_credentials(&self) -> bool {
        matches!(self.status(), Some(StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN))
            || matches!(self.code(), Some("ExpiredToken" | "InvalidToken" | "TokenRefreshRequired"))
    }

    pub(super) fn is_not_implemented(&self) -> bool {
        self.status() == Some(StatusCode::NOT_IMPLEMENTED) || self.code() == Some("NotImplemented")
    }

    /// What to do if it was S3 that failed.
    pub(super) fn advice(&self) -> Option<String> {
        let advice = match self {
            Self::Transport(Error::ConnectProxyFailed(_)) => "check PICCOLO_S3_PROXY",
            Self::Transport(Error::Io(_) | Error::Timeout(_))
            | Self::Setting(_)
            | Self::Credentials(..) => return None,
            Self::Transport(_) | Self::Malformed => "check AWS_ENDPOINT_URL",
            Self::Refused { status, code, region, .. } => match (status.as_u16(), code.as_str()) {
                (_, "InvalidAccessKeyId") => "check AWS_ACCESS_KEY_ID or the profile",
                (_, "SignatureDoesNotMatch") => "check AWS_SECRET_ACCESS_KEY or the profile",
                (_, "ExpiredToken" | "InvalidToken") => "renew AWS_SESSION_TOKEN or the profile",
                (_, "NoSuchBucket") => "create the bucket first",
                (_, "SecondLevelDomainForbidden" | "PathStyleDomainForbidden") => {
                    "set PICCOLO_S3_ADDRESSING_STYLE=virtual"
                }
                (300..400, _)
                | (_, "AuthorizationHeaderMalformed" | "IllegalLocationConstraintException") => {
                    match region {
                        Some(it) => {
                            return Some(format!("check AWS_REGION: the bucket is in {it}"));
                        }
                        None => "check AWS_REGION",
                    }
                }
                (401 | 403, _) => "check the key's permissions, and this machine's clock",
                (400..500, "") => "check AWS_ENDPOINT_URL",
                _ => return None,
            },
        };
        Some(advice.into())
    }
}

impl From<String> for Failure {
    fn from(why: String) -> Self {
        Self::Setting(why)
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
            Self::Transport(Error::HostNotFound) => out.write_str("no such host"),
            Self::Transport(Error::ConnectProxyFailed(why)) | Self::Setting(why) => {
                out.write_str(&escaped(why))
            }
            Self::Transport(_) | Self::Malformed => out.write_str("the reply is malformed"),
            Self::Credentials(source, cause) => {
                write!(out, "no credentials from {source}: {cause}")
            }
            Self::Refused { status, code, .. } if code.is_empty() => write!(out, "{status}"),
            Self::Refused { code, message, .. } if message.is_empty() => out.write_str(code),
            Self::Refused { code, message, .. } => write!(out, "{code}: {message}"),
        }
    }
}

/// Makes one short line of a server's message, which may repeat the request.
fn redact(mut message: String, secrets: &[&str]) -> String {
    for secret in secrets.iter().filter(|it| !it.is_empty()) {
        message =
            message.replace(secret, "***").replace(&percent_encoded(secret.as_bytes()), "***");
    }
    let words = message.split_whitespace().map(|word| {
        let mut runs = word.split(|it: char| !it.is_ascii_alphanumeric());
        if runs.any(|it| it.len() > WORD_BYTES_MAX) { "***" } else { word }
    });
    let line = escaped(&words.collect::<Vec<_>>().join(" "));
    line.trim_end_matches('.').chars().take(MESSAGE_CHARACTERS_MAX).collect()
}
