//! RESP2 on measured connections. Replies are decoded in one pass, in the buffers of their link.

use piccolo_resp::client::{
    Cause, Handshake, IdentityQuery, IdentityStep, ServerError, encode, split_code,
};
use piccolo_resp::number::parse_u64;
use piccolo_resp::value::{Token, array_items, bulk, first_token, skip, tokens};
use piccolo_schema::identity::Identity;

use super::{Action, Answer, HandshakeSettings, Protocol, ProtocolError, Request};

/// For gets, sets, increments and deletes, to which an array is no valid reply.
pub(crate) type Resp = RespCodec<false>;
/// For any command. An array is an undecoded [`Answer::Value`], or [`Answer::Absent`] if it is
/// empty or has only nulls.
pub(crate) type NestedResp = RespCodec<true>;

/// The RESP encoder and decoder of one connection. It holds no socket.
#[derive(Debug)]
pub(crate) struct RespCodec<const ACCEPTS_ARRAYS: bool> {
    handshake: Handshake,
    /// Handshake replies that have not arrived yet.
    pub(crate) pending_handshake_replies: usize,
    is_guarded: bool,
    identification: Identification,
}

/// How far the target has been asked for its cluster.
#[derive(Debug)]
enum Identification {
    Due(IdentityQuery),
    Sent(IdentityQuery),
    Done(Identity),
}

impl<const ACCEPTS_ARRAYS: bool> RespCodec<ACCEPTS_ARRAYS> {
    /// Decodes the replies to the handshake at the start of `input`. Returns their length.
    #[cold]
    fn decode_handshake(&mut self, input: &[u8]) -> Result<usize, ProtocolError> {
        let mut consumed = 0;
        while self.pending_handshake_replies > 0
            && let Some((bytes, answer)) = parse_reply::<true>(&input[consumed..])?
        {
            self.pending_handshake_replies -= 1;
            if let (0, Identification::Sent(query)) =
                (self.pending_handshake_replies, &self.identification)
            {
                self.identification = match query.on_reply(&input[consumed..][..bytes]) {
                    IdentityStep::Done(identity) => Identification::Done(identity),
                    IdentityStep::Ask(next) => Identification::Due(next),
                    IdentityStep::Refused(text) => return Err(handshake_error(&text)),
                };
            } else if let Answer::Refused(text) = answer {
                return Err(handshake_error(text));
            }
            consumed += bytes;
        }
        Ok(consumed)
    }
}

impl<const ACCEPTS_ARRAYS: bool> Protocol for RespCodec<ACCEPTS_ARRAYS> {
    fn new(setup: &HandshakeSettings) -> Self {
        Self {
            handshake: handshake(setup),
            pending_handshake_replies: 0,
            is_guarded: setup.guard.is_some(),
            identification: Identification::Done(Identity::Unknown),
        }
    }

    fn write_handshake(&mut self, out: &mut Vec<u8>) {
        self.pending_handshake_replies = self.handshake.commands().count;
        out.extend(&self.handshake.commands().bytes);
        if self.is_guarded {
            self.identification = Identification::Due(IdentityQuery::default());
        }
    }

    fn continue_handshake(&mut self, out: &mut Vec<u8>) {
        if let Identification::Due(query) = self.identification {
            out.extend(query.command().bytes);
            self.pending_handshake_replies += 1;
            self.identification = Identification::Sent(query);
        }
    }

    fn identity(&self) -> Option<Identity> {
        let Identification::Done(identity) = &self.identification else { return None };
        Some(identity.clone())
    }

    #[inline]
    fn encode(&mut self, request: &Request<'_>, out: &mut Vec<u8>) {
        match request.action {
            Action::Get => out.extend_from_slice(b"*2\r\n$3\r\nGET\r\n"),
            Action::Increment => out.extend_from_slice(b"*2\r\n$4\r\nINCR\r\n"),
            Action::Delete => out.extend_from_slice(b"*2\r\n$3\r\nDEL\r\n"),
            Action::Set { ttl_seconds: 0, .. } => out.extend_from_slice(b"*3\r\n$3\r\nSET\r\n"),
            Action::Set { .. } => out.extend_from_slice(b"*5\r\n$3\r\nSET\r\n"),
        }
        write_bulk_string(request.key, out);
        if let Action::Set { value, ttl_seconds } = request.action {
            write_bulk_string(value, out);
            if ttl_seconds > 0 {
                write_bulk_string(b"EX", out);
                write_bulk_string(ttl_seconds.to_string().as_bytes(), out);
            }
        }
    }

    /// Handshake replies are not passed to `sink`. An error among them fails the connection.
    #[inline]
    fn decode<S: FnMut(Answer<'_>)>(
        &mut self,
        input: &[u8],
        sink: &mut S,
    ) -> Result<usize, ProtocolError> {
        let mut consumed = 0;
        if self.pending_handshake_replies > 0 {
            consumed = self.decode_handshake(input)?;
            if self.pending_handshake_replies > 0 {
                return Ok(consumed);
            }
        }
        while let Some((bytes, answer)) = parse_reply::<ACCEPTS_ARRAYS>(&input[consumed..])? {
            consumed += bytes;
            sink(answer);
        }
        Ok(consumed)
    }
}

/// `AUTH` and `SELECT`, as far as they are needed.
pub(crate) fn handshake(setup: &HandshakeSettings) -> Handshake {
    let password = setup.password.as_deref();
    let auth = match &setup.user {
        Some(user) => Handshake::auth(&[user, password.unwrap_or_default()]),
        None => Handshake::auth(password.as_slice()),
    };
    auth.select(setup.database.into())
}

/// As [`encode`], for arguments that are literals of different lengths.
pub(crate) fn encode_command(args: &[&[u8]], out: &mut Vec<u8>) {
    encode(args, out);
}

#[inline]
pub(crate) fn write_bulk_string(bytes: &[u8], out: &mut Vec<u8>) {
    out.push(b'$');
    write_length_line(bytes.len(), out);
    out.extend_from_slice(bytes);
    out.extend_from_slice(b"\r\n");
}

/// Writes a length and CRLF.
#[inline]
pub(crate) fn write_length_line(value: usize, out: &mut Vec<u8>) {
    let mut text = [0; 22];
    let mut at = 20;
    let mut rest = value;
    text[20..].copy_from_slice(b"\r\n");
    loop {
        at -= 1;
        text[at] = b'0' + (rest % 10) as u8;
        rest /= 10;
        if rest == 0 {
            break;
        }
    }
    out.extend_from_slice(&text[at..]);
}

/// The bulk strings in an encoded array. Any other value has none.
pub(crate) fn bulk_items(array: &[u8]) -> impl Iterator<Item = &[u8]> {
    array_items(array).into_iter().flatten().filter_map(bulk)
}

/// The length and content of the first reply in `input`, if it is complete.
#[inline]
fn parse_reply<const ACCEPTS_ARRAYS: bool>(
    input: &[u8],
) -> Result<Option<(usize, Answer<'_>)>, ProtocolError> {
    // Fast path for most replies to writes: one comparison.
    if input.starts_with(b"+OK\r\n") {
        return Ok(Some((5, Answer::Done)));
    }
    let invalid = |_| {
        let is_http = input.starts_with(b"HTTP/");
        let what = if is_http { "an HTTP server needs http://" } else { "invalid RESP reply" };
        ProtocolError::malformed_with_excerpt(what, input)
    };
    let Some((token, bytes)) = first_token(input).map_err(invalid)? else {
        return validate_partial_reply(input).map(|()| None);
    };
    let answer = match token {
        Token::Bulk(value) => Answer::Value(value),
        Token::Null => Answer::Absent,
        Token::Status(_) | Token::Integer(_) => Answer::Done,
        Token::Error(text) => classify_error_reply(text),
        Token::Array(_) if ACCEPTS_ARRAYS => {
            let length = skip(input).map_err(invalid)?;
            return Ok(length.map(|length| (length, classify_array(&input[..length], bytes))));
        }
        Token::Array(_) => {
            return Err(ProtocolError::malformed_with_excerpt("unexpected RESP type", input));
        }
    };
    Ok(Some((bytes, answer)))
}

/// Fails if an incomplete reply is already invalid: its first line is malformed or too long, or
/// announces a bulk string above the reply limit.
fn validate_partial_reply(input: &[u8]) -> Result<(), ProtocolError> {
    let line_end = input.iter().take(LINE_BYTES_MAX).position(|&byte| byte == b'\r');
    let is_too_long = |digits| parse_u64(digits) > Some(super::REPLY_BYTES_MAX as u64);
    let what = match line_end.map(|end| input.split_at(end)) {
        Some(([b'$', digits @ ..], _)) if is_too_long(digits) => "invalid bulk length",
        Some((_, [b'\r'] | [b'\r', b'\n', ..])) => return Ok(()),
        None if input.len() < LINE_BYTES_MAX => return Ok(()),
        _ => "invalid RESP line",
    };
    Err(ProtocolError::malformed_with_excerpt(what, input))
}

/// Maximum length of a line, as in Redis.
const LINE_BYTES_MAX: usize = 64 << 10;

fn classify_array(array: &[u8], header_bytes: usize) -> Answer<'_> {
    let is_miss = tokens(&array[header_bytes..]).all(|token| token == Token::Null);
    if is_miss { Answer::Absent } else { Answer::Value(array) }
}

fn classify_error_reply(text: &[u8]) -> Answer<'_> {
    match ServerError::of(text) {
        ServerError::Moved => Answer::Moved(split_code(text).1),
        ServerError::OutcomeUnknown => Answer::Unknown(text),
        _ => Answer::Refused(text),
    }
}

pub(crate) fn handshake_error(reply: &[u8]) -> ProtocolError {
    let text = String::from_utf8_lossy(reply).into_owned();
    match ServerError::of(reply) {
        ServerError::ClusterDown | ServerError::Loading | ServerError::Busy => {
            ProtocolError::Unavailable(text)
        }
        ServerError::Generic(Cause::Leaving) => ProtocolError::ShuttingDown,
        ServerError::Generic(Cause::TooManyClients) => ProtocolError::TooManyConnections(text),
        _ => ProtocolError::HandshakeRejected(text),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    const STREAM: &[u8] = b"+OK\r\n$-1\r\n$0\r\n\r\n:42\r\n$5\r\na\r\nbc\r\n-ERR no\r\n_\r\n\
        -MOVED 12 h:1\r\n-UNKNOWN gone\r\n+QUEUED\r\n$12\r\n$3\r\nabc\r\n+OK\r\n";

    /// All answers, as text, to input that arrives in chunks.
    fn answers(chunks: &[&[u8]]) -> Vec<String> {
        let mut resp = Resp::new(&HandshakeSettings::default());
        let mut found = Vec::new();
        let mut buffered = Vec::new();
        for chunk in chunks {
            buffered.extend_from_slice(chunk);
            let consumed = resp.decode(&buffered, &mut |answer| found.push(format!("{answer:?}")));
            buffered.drain(..consumed.unwrap());
        }
        assert!(buffered.is_empty());
        found
    }

    #[test]
    fn every_kind_of_reply_is_decoded() {
        let mut resp = Resp::new(&HandshakeSettings::default());
        let mut kinds = Vec::new();
        let consumed = resp.decode(STREAM, &mut |answer| {
            kinds.push(match answer {
                Answer::Done => "done".to_owned(),
                Answer::Absent => "absent".to_owned(),
                Answer::Value(value) => format!("value {}", value.len()),
                Answer::Moved(to) => format!("moved {}", to.escape_ascii()),
                Answer::Unknown(_) => "unknown".to_owned(),
                Answer::Refused(text) => format!("refused {}", text.escape_ascii()),
                Answer::Lost => "lost".to_owned(),
            });
        });
        assert_eq!(consumed, Ok(STREAM.len()));
        let wanted = [
            "done",
            "absent",
            "value 0",
            "done",
            "value 5",
            "refused ERR no",
            "absent",
            "moved 12 h:1",
            "unknown",
            "done",
            "value 12",
        ];
        assert_eq!(kinds, wanted);
    }

    #[test]
    fn a_nested_array_is_one_answer_once_it_is_complete() {
        let reply = b"*3\r\n*2\r\n$1\r\n*\r\n*0\r\n$-1\r\n:1\r\n";
        for cut in 0..reply.len() {
            assert_eq!(parse_reply::<true>(&reply[..cut]), Ok(None), "cut at {cut}");
        }
        assert_eq!(parse_reply::<true>(reply), Ok(Some((reply.len(), Answer::Value(reply)))));
        assert!(parse_reply::<false>(reply).is_err());
    }

    #[test]
    fn invalid_resp_is_an_error() {
        for input in
            [&b"HTTP/1.1 400 Bad\r\n"[..], b"$x\r\n", b"$3\r\nabcd\r\n", b"+a\rb", b"$\r\n"]
        {
            let mut resp = Resp::new(&HandshakeSettings::default());
            assert!(resp.decode(input, &mut |_| ()).is_err(), "{}", input.escape_ascii());
        }
    }

    #[test]
    fn a_reply_that_would_be_too_long_is_refused_before_its_end() {
        for input in [&b"$99999999999\r\n"[..], &vec![b'+'; LINE_BYTES_MAX]] {
            assert!(parse_reply::<false>(input).is_err());
        }
        assert_eq!(parse_reply::<false>(&vec![b'+'; LINE_BYTES_MAX - 1]), Ok(None));
    }

    #[test]
    fn a_wrong_password_ends_the_connection_and_a_right_one_is_silent() {
        let setup = HandshakeSettings {
            password: Some("secret".to_owned()),
            ..HandshakeSettings::default()
        };
        let mut resp = Resp::new(&setup);
        let mut out = Vec::new();
        resp.write_handshake(&mut out);
        assert_eq!(out, b"*2\r\n$4\r\nAUTH\r\n$6\r\nsecret\r\n");
        let mut count = 0;
        assert_eq!(resp.decode(b"+OK\r\n:1\r\n", &mut |_| count += 1), Ok(9));
        assert_eq!(count, 1);
        resp.write_handshake(&mut out);
        let refused = resp.decode(b"-WRONGPASS no\r\n", &mut |_| ());
        assert_eq!(refused, Err(ProtocolError::HandshakeRejected("WRONGPASS no".to_owned())));
    }

    #[test]
    fn a_login_that_another_node_may_accept_does_not_end_the_run() {
        let setup = HandshakeSettings {
            password: Some("secret".to_owned()),
            ..HandshakeSettings::default()
        };
        for reply in [
            "-CLUSTERDOWN this node cannot confirm its users\r\n",
            "-LOADING wait\r\n",
            "-ERR this node is leaving\r\n",
            "-ERR max number of clients reached\r\n",
        ] {
            let mut resp = Resp::new(&setup);
            resp.write_handshake(&mut Vec::new());
            let error = resp.decode(reply.as_bytes(), &mut |_| ()).unwrap_err();
            assert!(!error.is_permanent(), "{error}");
        }
    }

    #[test]
    fn requests_are_written_as_redis_reads_them() {
        let mut resp = Resp::new(&HandshakeSettings::default());
        let mut out = Vec::new();
        for action in [
            Action::Get,
            Action::Set { value: b"v", ttl_seconds: 0 },
            Action::Set { value: b"", ttl_seconds: 60 },
        ] {
            resp.encode(&Request { key: b"k", action }, &mut out);
        }
        resp.encode(&Request { key: b"1234567890", action: Action::Increment }, &mut out);
        resp.encode(&Request { key: b"k", action: Action::Delete }, &mut out);
        let wanted = "*2 $3 GET $1 k *3 $3 SET $1 k $1 v *5 $3 SET $1 k $0  $2 EX $2 60 \
            *2 $4 INCR $10 1234567890 *2 $3 DEL $1 k ";
        assert_eq!(String::from_utf8(out).unwrap(), wanted.replace(' ', "\r\n"));
    }

    proptest! {
        #[test]
        fn any_chunking_gives_the_same_replies(
            cuts in prop::collection::vec(0..=STREAM.len(), 0..STREAM.len()),
        ) {
            let mut cuts = cuts;
            cuts.extend([0, STREAM.len()]);
            cuts.sort_unstable();
            let chunks: Vec<&[u8]> = cuts.windows(2).map(|two| &STREAM[two[0]..two[1]]).collect();
            prop_assert_eq!(answers(&chunks), answers(&[STREAM]));
        }

        #[test]
        fn no_bytes_make_it_panic(input in prop::collection::vec(any::<u8>(), 0..80)) {
            let mut resp = Resp::new(&HandshakeSettings::default());
            let consumed = resp.decode(&input, &mut |_| ());
            prop_assert!(consumed.is_err() || consumed.is_ok_and(|bytes| bytes <= input.len()));
        }
    }
}
