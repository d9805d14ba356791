//! The Upstash-compatible API: Redis commands as JSON arrays, and their replies as JSON.

pub(crate) mod events;
mod paths;

use std::borrow::Cow;

use hyper::StatusCode;
use hyper::header::HeaderMap;
use piccolo_client::command::Restriction;
use serde_json::value::RawValue;

use super::base64;
use super::envelope::append;
use super::json::{self, AtMost, LossyString};
use super::problem::Problem;
use crate::resp::{self, Commands, Token};

/// Maximum commands per request.
const COMMANDS_MAX: usize = 100_000;

/// Maximum arguments per command, its name included.
const ARGS_MAX: usize = 1_000_000;

const EXAMPLE_COMMAND: &str = r#"["SET","k","v"]"#;

/// Rejected operator commands: the token grants access to keys, not to nodes or their password.
const REJECTED_ADMIN_COMMANDS: &str = "ACL BGREWRITEAOF BGSAVE CLUSTER CONFIG DEBUG MIGRATE \
    PICCOLO.BACKUP PICCOLO.RESTORE REPLCONF REPLICAOF SAVE SENTINEL SHUTDOWN SLAVEOF SLOWLOG SYNC";

/// What a request body holds.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Shape {
    /// One command.
    Single,
    /// Independent commands.
    Pipeline,
    /// Commands between MULTI and EXEC.
    Transaction,
}

/// One Upstash request: the Redis commands to send, and how to turn their replies into JSON.
#[derive(Debug)]
pub(crate) struct Call {
    /// The commands to send to a node.
    pub(crate) commands: Commands,
    /// The first non-empty first argument among the commands. It is usually a key, so it serves as
    /// a routing hint.
    pub(crate) key: Vec<u8>,
    shape: Shape,
    /// Whether strings in replies are encoded in base64 (`Upstash-Encoding`).
    base64: bool,
    /// For each command, why it is rejected, if it is. Clients batch the commands of unrelated
    /// callers into one pipeline, so one command must not fail the others.
    rejection_by_command: Vec<Option<String>>,
}

impl Call {
    /// Parses a request.
    ///
    /// # Errors
    ///
    /// The body does not have this shape, or a command outside a pipeline is rejected.
    pub(crate) fn of(shape: Shape, headers: &HeaderMap, body: &[u8]) -> Result<Self, Problem> {
        let (commands, key, rejection_by_command) = Default::default();
        let mut call =
            Self { commands, key, shape, base64: wants_base64(headers)?, rejection_by_command };
        match shape {
            Shape::Single => call.parse_and_add_command(body)?,
            Shape::Pipeline => call.parse_and_add_commands(body)?,
            Shape::Transaction => {
                call.commands.push(&["MULTI"]);
                call.parse_and_add_commands(body)?;
                call.commands.push(&["EXEC"]);
            }
        }
        Ok(call)
    }

    fn parse_and_add_commands(&mut self, text: &[u8]) -> Result<(), Problem> {
        let all: AtMost<&RawValue, COMMANDS_MAX> = json::parse(text, r#"[["GET","k"],["PING"]]"#)?;
        all.0.iter().try_for_each(|command| self.parse_and_add_command(command.get().as_bytes()))
    }

    /// Parses and queues one command, and sets the routing key if there is none yet. A forbidden
    /// command is an error, except in a pipeline, where only its rejection is recorded.
    fn parse_and_add_command(&mut self, text: &[u8]) -> Result<(), Problem> {
        let args: AtMost<&RawValue, ARGS_MAX> = json::parse(text, EXAMPLE_COMMAND)?;
        let mut args = args.0.into_iter().map(arg).collect::<Result<Vec<_>, _>>()?;
        let (name, rest) =
            args.split_first().ok_or_else(|| Problem::bad_request("a command is empty"))?;
        let refusal = command_rejection_message(name, rest);
        paths::request_postorder(&mut args);
        match &refusal {
            None => self.commands.push(&args),
            Some(_) if self.shape == Shape::Pipeline => {}
            Some(why) => return Err(Problem::bad_request(why)),
        }
        self.rejection_by_command.push(refusal);
        if let ([], Some(key)) = (self.key.as_slice(), args.get(1)) {
            self.key = key.to_vec();
        }
        Ok(())
    }

    /// The status and body of the response, built from the node's `replies`. The status is 400 if a
    /// single command fails or a transaction is aborted, else 200.
    pub(crate) fn answer(&self, replies: &[u8]) -> (StatusCode, Vec<u8>) {
        let mut tokens = resp::tokens(replies).peekable();
        let failure = match (self.shape, tokens.peek()) {
            (Shape::Single, Some(Token::Error(why))) => Some(why.to_vec()),
            (Shape::Transaction, _) => {
                transaction_abort_reason(tokens.by_ref().take(self.commands.count))
            }
            _ => None,
        };
        let mut text = Vec::with_capacity(replies.len() + 32);
        match (&failure, self.shape) {
            (Some(why), _) => write_error(why, &mut text),
            (None, Shape::Single) => self.write_result_or_error(&mut tokens, &mut text),
            (None, _) => self.write_result_array(&mut tokens, &mut text),
        }
        text.push(b'\n');
        (if failure.is_some() { StatusCode::BAD_REQUEST } else { StatusCode::OK }, text)
    }

    /// Writes a JSON array with one item per command: its rejection, or else the next reply.
    fn write_result_array(&self, tokens: &mut dyn Iterator<Item = Token<'_>>, to: &mut Vec<u8>) {
        to.push(b'[');
        for refusal in &self.rejection_by_command {
            match refusal {
                Some(why) => write_error(why.as_bytes(), to),
                None => self.write_result_or_error(tokens, to),
            }
            to.push(b',');
        }
        to.pop_if(|last| *last == b',');
        to.push(b']');
    }

    /// Consumes one RESP reply, and appends it as a JSON object with `result` or `error`.
    fn write_result_or_error(&self, tokens: &mut dyn Iterator<Item = Token<'_>>, to: &mut Vec<u8>) {
        match tokens.next().unwrap_or(Token::Null) {
            Token::Error(why) => write_error(why, to),
            // The only string that clients never decode from base64, unless it is inside an array.
            Token::Status(b"OK") => to.extend_from_slice(br#"{"result":"OK"}"#),
            first => {
                to.extend_from_slice(br#"{"result":"#);
                self.write_resp_reply_as_json(&mut std::iter::once(first).chain(tokens), to);
                to.push(b'}');
            }
        }
    }

    fn write_resp_reply_as_json(
        &self,
        tokens: &mut dyn Iterator<Item = Token<'_>>,
        to: &mut Vec<u8>,
    ) {
        // For each open array, the number of items still to write.
        let mut open = Vec::new();
        for token in tokens {
            match token {
                Token::Array(0) => to.extend_from_slice(b"[]"),
                Token::Array(count) => {
                    to.push(b'[');
                    open.push(count);
                    continue;
                }
                Token::Null => to.extend_from_slice(b"null"),
                Token::Integer(number) => append(&number, to),
                Token::Status(bytes) | Token::Error(bytes) | Token::Bulk(bytes) => {
                    append(&self.encode_string(bytes), to);
                }
            }
            while open.pop_if(|left| *left == 1).is_some() {
                to.push(b']');
            }
            let Some(left) = open.last_mut() else { return };
            *left -= 1;
            to.push(b',');
        }
    }

    /// A string of a reply as text: base64 if the client asked for it, else lossy UTF-8.
    fn encode_string<'a>(&self, bytes: &'a [u8]) -> Cow<'a, str> {
        if self.base64 { base64::encode(bytes).into() } else { String::from_utf8_lossy(bytes) }
    }
}

/// Whether `Upstash-Encoding` is base64. Fails on any other encoding, and on an
/// `Upstash-Response-Format` other than json.
fn wants_base64(headers: &HeaderMap) -> Result<bool, Problem> {
    if headers.get("upstash-response-format").is_some_and(|format| format != "json") {
        return Err(Problem::bad_request("Upstash-Response-Format: only json is supported"));
    }
    match headers.get("upstash-encoding") {
        None => Ok(false),
        Some(name) if name.as_bytes().eq_ignore_ascii_case(b"base64") => Ok(true),
        Some(_) => Err(Problem::bad_request("Upstash-Encoding: write base64, or omit it")),
    }
}

/// A non-string argument is passed on as its JSON text, so that a number loses no digits.
fn arg(raw: &RawValue) -> Result<Cow<'_, [u8]>, Problem> {
    match raw.get().as_bytes() {
        text @ [b'"', ..] => json::parse(text, EXAMPLE_COMMAND).map(|LossyString(arg)| arg),
        text => Ok(text.into()),
    }
}

/// The error for a blocking, connection or admin command, which REST forbids; else `None`.
///
/// A blocked command would hold a permit that other requests need, and the next request would
/// inherit the state of a pooled connection.
fn command_rejection_message(name: &[u8], args: &[Cow<'_, [u8]>]) -> Option<String> {
    let is_in =
        |names: &str| names.split(' ').any(|listed| listed.as_bytes().eq_ignore_ascii_case(name));
    let (option, advice) = match Restriction::of(name, args) {
        Some(Restriction::Blocks) => ("", "use a non-blocking command or"),
        Some(Restriction::HasBlockOption) => (" with BLOCK", "omit BLOCK or use"),
        Some(_) if is_in("SUBSCRIBE PSUBSCRIBE") => ("", "use GET /v1/channels or"),
        None if !is_in(REJECTED_ADMIN_COMMANDS) => return None,
        _ => ("", "use"),
    };
    let name = String::from_utf8_lossy(name).to_ascii_uppercase();
    Some(format!("ERR {name}{option} is not allowed over REST: {advice} a Redis client"))
}

/// Why a transaction was aborted, from the first token of each reply from MULTI to EXEC.
fn transaction_abort_reason<'a>(tokens: impl Iterator<Item = Token<'a>>) -> Option<Vec<u8>> {
    let mut errors = tokens.filter_map(|token| match token {
        Token::Error(why) => Some(why),
        _ => None,
    });
    let cause = errors.next()?;
    Some(errors.last().map_or_else(|| cause.to_vec(), |last| [last, cause].join(&b' ')))
}

fn write_error(why: &[u8], to: &mut Vec<u8>) {
    append(&serde_json::json!({ "error": String::from_utf8_lossy(why) }), to);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn arrays_in_arrays_end_where_they_should() {
        let call = Call::of(Shape::Pipeline, &HeaderMap::new(), br#"[["a"],["b"]]"#).unwrap();
        let (_, text) = call.answer(b"*3\r\n*1\r\n*0\r\n$-1\r\n*2\r\n:1\r\n*1\r\n+x\r\n:2\r\n");
        assert_eq!(text.trim_ascii(), br#"[{"result":[[[]],null,[1,["x"]]]},{"result":2}]"#);
    }
}
