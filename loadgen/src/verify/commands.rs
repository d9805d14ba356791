//! RESP for the models: a request is one command or one transaction, and its answer is the
//! undecoded reply to the last command.

use std::collections::VecDeque;

use piccolo_resp::value::{Token, skip, tokens};
use piccolo_schema::identity::Identity;

use crate::protocol::{Answer, HandshakeSettings, Protocol, ProtocolError, Request, Resp};

/// Groups the replies of one connection by request.
#[derive(Debug)]
pub(super) struct Commands {
    resp: Resp,
    /// The number of commands of each request in flight, oldest first.
    command_counts: VecDeque<usize>,
}

impl Protocol for Commands {
    fn new(setup: &HandshakeSettings) -> Self {
        Self { resp: Resp::new(setup), command_counts: VecDeque::new() }
    }

    fn write_handshake(&mut self, out: &mut Vec<u8>) {
        self.resp.write_handshake(out);
    }

    fn continue_handshake(&mut self, out: &mut Vec<u8>) {
        self.resp.continue_handshake(out);
    }

    fn identity(&self) -> Option<Identity> {
        self.resp.identity()
    }

    fn encode(&mut self, request: &Request<'_>, out: &mut Vec<u8>) {
        self.resp.encode(request, out);
        self.command_counts.push_back(1);
    }

    fn reset(&mut self) {
        self.resp.reset();
        self.command_counts.clear();
    }

    fn decode<S: FnMut(Answer<'_>)>(
        &mut self,
        input: &[u8],
        sink: &mut S,
    ) -> Result<usize, ProtocolError> {
        let mut rest = input;
        while self.resp.pending_handshake_replies > 0 {
            let Some(reply) = take_replies(&mut rest, 1)? else { break };
            self.resp.decode(reply[0], &mut |_| ())?;
        }
        // The link rejects a reply without a request.
        while let Some(replies) =
            take_replies(&mut rest, self.command_counts.front().copied().unwrap_or(1))?
        {
            self.command_counts.pop_front();
            self.answer(&replies, sink)?;
        }
        Ok(input.len() - rest.len())
    }
}

impl Commands {
    /// Registers encoded `commands` as one request.
    pub(super) fn expect_replies_to(&mut self, commands: &[u8]) {
        let arrays = tokens(commands).filter(|token| matches!(token, Token::Array(_)));
        self.command_counts.push_back(arrays.count());
    }

    /// Passes one answer to `sink` for the `replies` to a request.
    fn answer(
        &mut self,
        replies: &[&[u8]],
        sink: &mut impl FnMut(Answer<'_>),
    ) -> Result<(), ProtocolError> {
        let is_error = |reply: &&[u8]| reply.starts_with(b"-");
        let last = replies[replies.len() - 1];
        if is_error(&replies[0]) && !replies.iter().all(is_error) {
            // The commands ran one by one, so a half-done transfer would not be the target's fault.
            let error = String::from_utf8_lossy(replies[0][1..].trim_ascii());
            return Err(ProtocolError::Malformed(format!("transfers need MULTI: {error}")));
        }
        if is_error(&last) {
            // The first error, which may be a redirect, is the cause of an EXECABORT.
            let cause = replies.iter().copied().find(is_error).unwrap_or(last);
            return self.resp.decode(cause, sink).map(drop);
        }
        let mut all = replies.iter().flat_map(|reply| tokens(reply));
        match all.find(|token| matches!(token, Token::Error(_))) {
            // Only later reads can tell what the other commands of the transaction did.
            Some(Token::Error(text)) => sink(Answer::Unknown(text)),
            _ => sink(Answer::Value(last)),
        }
        Ok(())
    }
}

/// Removes `count` replies from the start of `input`, if all of them are complete.
fn take_replies<'a>(
    input: &mut &'a [u8],
    count: usize,
) -> Result<Option<Vec<&'a [u8]>>, ProtocolError> {
    let (mut rest, mut replies) = (*input, Vec::new());
    for _ in 0..count {
        let length = skip(rest).map_err(|_| ProtocolError::Malformed("invalid RESP".to_owned()))?;
        let Some(length) = length else { return Ok(None) };
        replies.extend(rest.split_off(..length));
    }
    *input = rest;
    Ok(Some(replies))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_transaction_has_one_answer_once_all_its_replies_have_arrived() {
        for (replies, wanted) in [
            ("+OK\n+QUEUED\n*1\n:1\n", Answer::Value(b"*1\r\n:1\r\n")),
            ("+OK\n-MOVED 1 h:1\n-EXECABORT\n", Answer::Moved(b"1 h:1")),
            ("+OK\n+QUEUED\n-UNKNOWN\n", Answer::Unknown(b"UNKNOWN")),
            ("+OK\n+QUEUED\n*1\n-OOM\n", Answer::Unknown(b"OOM")),
            ("-NOAUTH\n-NOAUTH\n-NOAUTH\n", Answer::Refused(b"NOAUTH")),
        ] {
            let replies = replies.replace('\n', "\r\n").into_bytes();
            let mut commands = Commands::new(&HandshakeSettings::default());
            commands.command_counts.push_back(3);
            for end in 0..replies.len() {
                assert_eq!(commands.decode(&replies[..end], &mut |_| panic!("too early")), Ok(0));
            }
            let mut answers = Vec::new();
            let consumed = commands.decode(&replies, &mut |answer| answers.push(answer == wanted));
            assert_eq!((consumed, answers), (Ok(replies.len()), vec![true]));
        }
    }
}
