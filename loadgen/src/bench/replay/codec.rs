//! RESP on a replayed connection, which may subscribe: each command gets exactly one answer.

use std::collections::VecDeque;

use piccolo_resp::value::{Token, tokens};

use crate::protocol::{Answer, HandshakeSettings, NestedResp, Protocol, ProtocolError, Request};

#[derive(Debug)]
pub(super) struct ReplayCodec {
    resp: NestedResp,
    /// For each unanswered command, whether it subscribes or unsubscribes.
    pub(super) are_subscriptions: VecDeque<bool>,
    /// The connection has subscribed at some time, so confirmations may arrive.
    pub(super) has_subscribed: bool,
    /// It has a subscription now, so messages may arrive.
    is_subscribed: bool,
}

impl Protocol for ReplayCodec {
    fn new(setup: &HandshakeSettings) -> Self {
        let (resp, are_subscriptions) = (NestedResp::new(setup), VecDeque::new());
        Self { resp, are_subscriptions, has_subscribed: false, is_subscribed: false }
    }

    fn write_handshake(&mut self, out: &mut Vec<u8>) {
        self.resp.write_handshake(out);
    }

    fn encode(&mut self, request: &Request<'_>, out: &mut Vec<u8>) {
        self.are_subscriptions.push_back(false);
        self.resp.encode(request, out);
    }

    fn reset(&mut self) {
        self.are_subscriptions.clear();
        (self.has_subscribed, self.is_subscribed) = (false, false);
    }

    /// Drops messages. The first confirmation answers a subscription, and the others are dropped.
    fn decode<S: FnMut(Answer<'_>)>(
        &mut self,
        input: &[u8],
        sink: &mut S,
    ) -> Result<usize, ProtocolError> {
        let Self { resp, are_subscriptions, has_subscribed, is_subscribed } = self;
        resp.decode(input, &mut |answer| {
            let reply = if let (Answer::Value(reply), true) = (answer, *has_subscribed) {
                reply
            } else {
                b""
            };
            let is_answer = match tokens(reply).take(4).collect::<Vec<_>>()[..] {
                [Token::Array(3), Token::Bulk(kind), _, Token::Integer(count)]
                    if kind.ends_with(b"subscribe") =>
                {
                    *is_subscribed = count > 0;
                    are_subscriptions.front() == Some(&true)
                }
                [Token::Array(_), Token::Bulk(kind), ..] if kind.ends_with(b"message") => {
                    !*is_subscribed
                }
                _ => true,
            };
            if is_answer {
                are_subscriptions.pop_front();
                sink(answer);
            }
        })
    }
}
