//! HTTP/1.1 with connections kept alive: cerializer's `/v1/kv/{key}`.

use std::io::Write as _;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use httparse::{EMPTY_HEADER, Response, Status};

use super::{Action, Answer, HandshakeSettings, Protocol, ProtocolError, Request};

/// The HTTP encoder and decoder of one connection. It holds no socket.
#[derive(Debug)]
pub(crate) struct Http {
    /// The headers of every request: `Host` and `Authorization`.
    common_headers: Vec<u8>,
}

impl Http {
    pub(crate) fn get_request(&self, path: &str) -> Vec<u8> {
        [format!("GET {path} HTTP/1.1\r\n").as_bytes(), &self.common_headers, b"\r\n"].concat()
    }
}

impl Protocol for Http {
    fn new(setup: &HandshakeSettings) -> Self {
        let authorization = match (&setup.user, setup.password.as_deref()) {
            (Some(user), password) => {
                let credentials = format!("{user}:{}", password.unwrap_or_default());
                format!("Authorization: Basic {}\r\n", BASE64_STANDARD.encode(credentials))
            }
            (None, Some(token)) => format!("Authorization: Bearer {token}\r\n"),
            (None, None) => String::new(),
        };
        let common_headers = format!("Host: {}\r\n{authorization}", setup.authority);
        Self { common_headers: common_headers.into_bytes() }
    }

    fn encode(&mut self, request: &Request<'_>, out: &mut Vec<u8>) {
        let (verb, query) = match request.action {
            Action::Get => ("GET", String::new()),
            Action::Set { ttl_seconds: 0, .. } => ("PUT", String::new()),
            Action::Set { ttl_seconds, .. } => ("PUT", format!("?ttl={ttl_seconds}s")),
            Action::Increment => ("POST", "?op=incr&by=1".to_owned()),
            Action::Delete => ("DELETE", String::new()),
        };
        out.extend_from_slice(verb.as_bytes());
        out.extend_from_slice(b" /v1/kv/");
        // `Plan::check_protocol` allows no key that would need escaping.
        out.extend_from_slice(request.key);
        out.extend_from_slice(query.as_bytes());
        out.extend_from_slice(b" HTTP/1.1\r\n");
        out.extend_from_slice(&self.common_headers);
        let body: &[u8] = if let Action::Set { value, .. } = request.action { value } else { b"" };
        if !matches!(request.action, Action::Get | Action::Delete) {
            // Writing into a vector cannot fail.
            write!(out, "Content-Length: {}\r\n", body.len()).unwrap_or_default();
        }
        out.extend_from_slice(b"\r\n");
        out.extend_from_slice(body);
    }

    fn decode<S: FnMut(Answer<'_>)>(
        &mut self,
        input: &[u8],
        sink: &mut S,
    ) -> Result<usize, ProtocolError> {
        let mut consumed = 0;
        while let Some((bytes, answer)) = parse_reply(&input[consumed..])? {
            consumed += bytes;
            sink(answer);
        }
        Ok(consumed)
    }
}

/// The length in bytes and the answer of the first response in `input`, if it is complete.
fn parse_reply(input: &[u8]) -> Result<Option<(usize, Answer<'_>)>, ProtocolError> {
    if input.is_empty() {
        return Ok(None);
    }
    let mut headers = [EMPTY_HEADER; HEADERS_MAX];
    let mut response = Response::new(&mut headers);
    let head = match response.parse(input) {
        Ok(Status::Complete(head)) => head,
        Ok(Status::Partial) if input.len() < HEAD_BYTES_MAX => return Ok(None),
        Ok(Status::Partial) => {
            return Err(ProtocolError::malformed_with_excerpt("headers too long", input));
        }
        Err(error) => return Err(ProtocolError::malformed_with_excerpt(&error.to_string(), input)),
    };
    let status = response.code.unwrap_or(0);
    // Interim responses are unexpected, since loadgen never sends `Expect`.
    if (100..200).contains(&status) {
        return Err(ProtocolError::malformed_with_excerpt("unexpected 1xx response", input));
    }
    let length = body_length(status, response.headers, input)?;
    let Some(body) = input.get(head..head + length) else { return Ok(None) };
    Ok(Some((head + length, answer_from_status(status, body))))
}

/// The length of a response's body. Zero for 204 and 304; otherwise `Content-Length`, which must be
/// present and within the reply limit. `input` is only quoted in the error.
fn body_length(
    status: u16,
    headers: &[httparse::Header<'_>],
    input: &[u8],
) -> Result<usize, ProtocolError> {
    if status == 204 || status == 304 {
        return Ok(0);
    }
    let length = headers.iter().find(|header| header.name.eq_ignore_ascii_case("content-length"));
    let length = length.and_then(|header| str::from_utf8(header.value).ok()?.trim().parse().ok());
    length.filter(|length| *length <= super::REPLY_BYTES_MAX).ok_or_else(|| {
        ProtocolError::malformed_with_excerpt("missing or invalid Content-Length", input)
    })
}

/// Converts an HTTP response to an answer. 404 is a miss, unless the admin port sent it. 500, 502
/// and 504 are unknown outcomes. Any other status but 200, 201 and 204 is a refusal.
fn answer_from_status(status: u16, body: &[u8]) -> Answer<'_> {
    match status {
        200 => Answer::Value(body),
        201 | 204 => Answer::Done,
        404 if body.windows(NO_SUCH_PATH_BODY.len()).any(|words| words == NO_SUCH_PATH_BODY) => {
            Answer::Refused(b"/v1/kv/ is not found there: is this the REST port?")
        }
        404 => Answer::Absent,
        // The gateway timed out or lost its node: the write may have been executed.
        500 | 502 | 504 => Answer::Unknown(body),
        _ => Answer::Refused(body),
    }
}

/// The text by which the 404 body of a node's admin port is recognized. Any other 404 is a miss,
/// whatever its body.
const NO_SUCH_PATH_BODY: &[u8] = br#""detail":"no such path: /v1/kv/"#;
/// Maximum header lines of a reply.
const HEADERS_MAX: usize = 32;
/// Maximum length of a reply's head.
const HEAD_BYTES_MAX: usize = 16 << 10;

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    const STREAM: &[u8] = b"HTTP/1.1 200 OK\r\ncontent-length: 5\r\nETag: \"1\"\r\n\r\na\r\n\r\n\
        HTTP/1.1 204 No Content\r\n\r\n\
        HTTP/1.1 404 Not Found\r\nContent-Length: 2\r\n\r\n{}\
        HTTP/1.1 504 Gateway Timeout\r\nContent-Length: 0\r\n\r\n\
        HTTP/1.1 413 Too Large\r\nContent-Length: 3\r\n\r\nbig";

    fn answers(chunks: &[&[u8]]) -> Vec<String> {
        let mut http = Http::new(&HandshakeSettings::default());
        let (mut found, mut buffered) = (Vec::new(), Vec::new());
        for chunk in chunks {
            buffered.extend_from_slice(chunk);
            let consumed = http.decode(&buffered, &mut |answer| found.push(format!("{answer:?}")));
            buffered.drain(..consumed.unwrap());
        }
        assert!(buffered.is_empty());
        found
    }

    #[test]
    fn status_and_body_make_the_answer() {
        let wanted = [
            Answer::Value(b"a\r\n\r\n"),
            Answer::Done,
            Answer::Absent,
            Answer::Unknown(b""),
            Answer::Refused(b"big"),
        ];
        assert_eq!(answers(&[STREAM]), wanted.map(|answer| format!("{answer:?}")));
    }

    #[test]
    fn requests_are_whole() {
        let setup = HandshakeSettings {
            password: Some("p".to_owned()),
            authority: "h:80".to_owned(),
            ..HandshakeSettings::default()
        };
        let mut http = Http::new(&setup);
        let mut out = Vec::new();
        http.encode(&Request { key: b"k:1", action: Action::Get }, &mut out);
        http.encode(
            &Request { key: b"k", action: Action::Set { value: b"v", ttl_seconds: 9 } },
            &mut out,
        );
        let wanted = "GET /v1/kv/k:1 HTTP/1.1\r\nHost: h:80\r\nAuthorization: Bearer p\r\n\r\n\
            PUT /v1/kv/k?ttl=9s HTTP/1.1\r\nHost: h:80\r\nAuthorization: Bearer p\r\n\
            Content-Length: 1\r\n\r\nv";
        assert_eq!(String::from_utf8(out).unwrap(), wanted);
    }

    #[test]
    fn a_body_of_unknown_length_is_refused() {
        for input in [
            &b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n"[..],
            b"+OK\r\n",
            b"HTTP/1.1 200 OK\r\nContent-Length: 99999999999\r\n\r\n",
        ] {
            let mut http = Http::new(&HandshakeSettings::default());
            assert!(http.decode(input, &mut |_| ()).is_err(), "{}", input.escape_ascii());
        }
    }

    proptest! {
        #[test]
        fn any_chunking_gives_the_same_replies(
            cuts in prop::collection::vec(0..=STREAM.len(), 0..40),
        ) {
            let mut cuts = cuts;
            cuts.extend([0, STREAM.len()]);
            cuts.sort_unstable();
            let chunks: Vec<&[u8]> = cuts.windows(2).map(|two| &STREAM[two[0]..two[1]]).collect();
            prop_assert_eq!(answers(&chunks), answers(&[STREAM]));
        }
    }
}
