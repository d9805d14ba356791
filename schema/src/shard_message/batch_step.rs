//! The steps that carry the commands of batches.

use capnp::message::{Builder, HeapAllocator};
use capnp::serialize;

use super::{AttemptBytes, FIRST_SEGMENT_WORDS, TAG, borrow_from, open, wire};
use crate::database::Database;
use crate::peer_capnp::replaced::Obstacle as WireObstacle;
use crate::peer_capnp::{replace, submit_in_sequence};
use crate::time::UnixMillis;

/// The words that an element of a list takes in addition to its body, including the padding.
const ELEMENT_WORDS: usize = 3;

/// A step that carries commands.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum BatchStep<'a> {
    /// From the coordinator of a batch to the leader of a slot.
    Replace(Replace<'a>),
    /// From a client's node to the leader that coordinates the batch.
    Submit(SubmitInSequence<'a>),
}

/// Rolls back an attempt's last calls in a slot, and runs others. The attempt keeps its locks.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Replace<'a> {
    /// The attempt whose calls are replaced.
    pub attempt: AttemptBytes,
    /// How many steps of the attempt the slot has executed.
    pub number: u32,
    /// How many of its last calls are rolled back.
    pub undone_count: u32,
    /// The transaction's time, once the coordinator has chosen it.
    pub time: Option<UnixMillis>,
    /// The calls that run in their place, in order.
    pub calls: Vec<Call<'a>>,
    /// The limit for the replies to the calls that are not certain.
    pub reply_bytes_max: u32,
}

/// One call of a [`Replace`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Call<'a> {
    /// Its commands, in RESP.
    pub body: &'a [u8],
    /// How the leader runs them.
    pub options: CallOptions,
    /// It depends on no guess, so a log may show it.
    pub is_certain: bool,
}

/// What decides a call's reply, besides its commands and the slot's keys.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub struct CallOptions {
    /// The database that the client has selected.
    pub database: Database,
    /// It has several commands of a MULTI, whose replies form an array.
    pub is_unit: bool,
    /// The reply is in RESP3.
    pub resp3: bool,
    /// A script has made the call.
    pub is_for_script: bool,
    /// It runs even if the node is above its memory limit.
    pub ignores_memory: bool,
    /// It is a member's first call in its slot, so blocked clients are served before it.
    pub begins_member: bool,
}

/// The answer to a [`Replace`].
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Replaced {
    /// Zero if the attempt has got no lock.
    pub step_count: u32,
    /// The reply to each call that was executed, and whether that call has written.
    pub replies: Vec<(Vec<u8>, bool)>,
    /// Later replies are only good as guesses, because a blocked client had to pop first.
    pub valid_count: u32,
    /// Why the next call was not executed, if there is one.
    pub obstacle: Option<Obstacle>,
    /// The leader's clock, and the next and the last expiry of the keys.
    pub times: [UnixMillis; 3],
}

/// Why a call has no valid reply.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Obstacle {
    /// Another attempt has locked its key.
    Conflict,
    /// It exceeds a limit, or must run as a step of its own.
    Refusal,
    /// A blocked client comes first, and can pop in the next `Replace`.
    WokenClient,
    /// A blocked client comes first, and only the commit can serve it.
    BlockedClient,
}

/// A transaction for a leader's next batch, which runs only after the previous one of its sequence.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct SubmitInSequence<'a> {
    /// Identifies the transactions that one client has pipelined.
    pub sequence: AttemptBytes,
    /// This transaction's position in the sequence.
    pub index: u32,
    /// The length of the sequence.
    pub count: u32,
    /// Its commands, in RESP.
    pub body: &'a [u8],
    /// As in [`CallOptions`].
    pub is_unit: bool,
    /// The reply is in RESP3.
    pub resp3: bool,
}

impl<'a> BatchStep<'a> {
    /// Whether a message is such a step. It does not read the commands.
    pub fn is_in(bytes: &[u8]) -> bool {
        open(bytes).is_some_and(|message| {
            let which = message.get_root::<wire::Reader<'_>>().map(wire::Reader::which);
            matches!(which, Ok(Ok(wire::Replace(_) | wire::SubmitInSequence(_))))
        })
    }

    /// `None` if the message is malformed, or is another step.
    pub fn decode(bytes: &'a [u8]) -> Option<Self> {
        let message = open(bytes)?;
        match message.get_root::<wire::Reader<'_>>().ok()?.which().ok()? {
            wire::Replace(it) => Replace::read(bytes, it.ok()?).map(Self::Replace),
            wire::SubmitInSequence(it) => SubmitInSequence::read(bytes, it.ok()?).map(Self::Submit),
            _ => None,
        }
    }
}

impl<'a> Replace<'a> {
    /// The message that [`BatchStep::decode`] reads.
    pub fn encode(&self) -> Vec<u8> {
        encode(self.calls.iter().map(|it| it.body), |root| {
            let mut to = root.init_replace();
            to.set_attempt(&self.attempt);
            to.set_number(self.number);
            to.set_undone_count(self.undone_count);
            to.set_reply_bytes_max(self.reply_bytes_max);
            to.set_time(self.time.map_or(0, |it| it.0));
            let mut list = to.init_calls(self.calls.len() as u32);
            for (at, Call { body, options, is_certain }) in (0..).zip(&self.calls) {
                let mut to = list.reborrow().get(at);
                to.set_body(body);
                to.set_database(options.database.number());
                to.set_is_unit(options.is_unit);
                to.set_resp3(options.resp3);
                to.set_is_for_script(options.is_for_script);
                to.set_ignores_memory(options.ignores_memory);
                to.set_begins_member(options.begins_member);
                to.set_is_certain(*is_certain);
            }
        })
    }

    fn read(bytes: &'a [u8], from: replace::Reader<'_>) -> Option<Self> {
        let read_call = |from: replace::call::Reader<'_>| {
            let options = CallOptions {
                database: Database::new(from.get_database())?,
                is_unit: from.get_is_unit(),
                resp3: from.get_resp3(),
                is_for_script: from.get_is_for_script(),
                ignores_memory: from.get_ignores_memory(),
                begins_member: from.get_begins_member(),
            };
            let body = borrow_from(bytes, from.get_body().ok()?).filter(|it| !it.is_empty())?;
            Some(Call { body, options, is_certain: from.get_is_certain() })
        };
        Some(Self {
            attempt: from.get_attempt().ok()?.try_into().ok()?,
            number: from.get_number(),
            undone_count: from.get_undone_count(),
            time: Some(UnixMillis(from.get_time())).filter(|it| it.0 > 0),
            calls: from.get_calls().ok()?.iter().map(read_call).collect::<Option<_>>()?,
            reply_bytes_max: from.get_reply_bytes_max(),
        })
    }
}

impl Replaced {
    /// The message that [`Self::decode`] reads.
    pub fn encode(&self) -> Vec<u8> {
        encode(self.replies.iter().map(|(body, _)| &body[..]), |root| {
            let mut to = root.init_replaced();
            to.set_step_count(self.step_count);
            to.set_valid_count(self.valid_count);
            to.set_obstacle(match self.obstacle {
                None => WireObstacle::None,
                Some(Obstacle::Conflict) => WireObstacle::Conflict,
                Some(Obstacle::Refusal) => WireObstacle::Refusal,
                Some(Obstacle::WokenClient) => WireObstacle::WokenClient,
                Some(Obstacle::BlockedClient) => WireObstacle::BlockedClient,
            });
            to.set_clock(self.times[0].0);
            to.set_next_expiry(self.times[1].0);
            to.set_last_expiry(self.times[2].0);
            let mut list = to.init_replies(self.replies.len() as u32);
            for (at, (body, has_written)) in (0..).zip(&self.replies) {
                let mut to = list.reborrow().get(at);
                to.set_body(body);
                to.set_has_written(*has_written);
            }
        })
    }

    /// `None` if the message is malformed, or is another answer.
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let message = open(bytes)?;
        let root = message.get_root::<wire::Reader<'_>>().ok()?;
        let wire::Replaced(Ok(from)) = root.which().ok()? else { return None };
        let replies = from.get_replies().ok()?.iter();
        let replies = replies.map(|it| Some((it.get_body().ok()?.to_vec(), it.get_has_written())));
        Some(Self {
            step_count: from.get_step_count(),
            replies: replies.collect::<Option<_>>()?,
            valid_count: from.get_valid_count(),
            obstacle: match from.get_obstacle().ok()? {
                WireObstacle::None => None,
                WireObstacle::Conflict => Some(Obstacle::Conflict),
                WireObstacle::Refusal => Some(Obstacle::Refusal),
                WireObstacle::WokenClient => Some(Obstacle::WokenClient),
                WireObstacle::BlockedClient => Some(Obstacle::BlockedClient),
            },
            times: [from.get_clock(), from.get_next_expiry(), from.get_last_expiry()]
                .map(UnixMillis),
        })
    }
}

impl<'a> SubmitInSequence<'a> {
    /// The message that [`BatchStep::decode`] reads.
    pub fn encode(&self) -> Vec<u8> {
        encode([self.body].into_iter(), |root| {
            let mut to = root.init_submit_in_sequence();
            to.set_sequence(&self.sequence);
            to.set_index(self.index);
            to.set_count(self.count);
            to.set_body(self.body);
            to.set_is_unit(self.is_unit);
            to.set_resp3(self.resp3);
        })
    }

    fn read(bytes: &'a [u8], from: submit_in_sequence::Reader<'_>) -> Option<Self> {
        Some(Self {
            sequence: from.get_sequence().ok()?.try_into().ok()?,
            index: from.get_index(),
            count: Some(from.get_count()).filter(|count| from.get_index() < *count)?,
            body: borrow_from(bytes, from.get_body().ok()?)?,
            is_unit: from.get_is_unit(),
            resp3: from.get_resp3(),
        })
    }
}

/// Encodes a message in one segment, which has room for these bodies.
fn encode<'a>(
    bodies: impl Iterator<Item = &'a [u8]>,
    write: impl FnOnce(wire::Builder<'_>),
) -> Vec<u8> {
    let words = bodies.map(|it| it.len() / 8 + ELEMENT_WORDS).sum::<usize>() as u32;
    let words = FIRST_SEGMENT_WORDS + words;
    let mut message = Builder::new(HeapAllocator::new().first_segment_words(words));
    write(message.init_root());
    [TAG, &serialize::write_message_to_words(&message)].concat()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_step_and_answer_decodes_to_what_was_encoded() {
        let call = |bit: u8| {
            let options = CallOptions {
                database: Database::new(bit).unwrap(),
                is_unit: bit == 0,
                resp3: bit == 1,
                is_for_script: bit == 2,
                ignores_memory: bit == 3,
                begins_member: bit == 4,
            };
            Call { body: b"command", options, is_certain: bit == 5 }
        };
        let (time, calls) = (Some(UnixMillis(3)), (0..6).map(call).collect());
        let replace = Replace {
            attempt: [7; 26],
            number: 1,
            undone_count: 2,
            time,
            calls,
            reply_bytes_max: 4,
        };
        assert_eq!(BatchStep::decode(&replace.encode()), Some(BatchStep::Replace(replace)));

        let (sequence, body) = ([7; 26], b"command");
        let submit =
            SubmitInSequence { sequence, index: 1, count: 2, body, is_unit: true, resp3: false };
        assert_eq!(BatchStep::decode(&submit.encode()), Some(BatchStep::Submit(submit)));
        assert_eq!(BatchStep::decode(&SubmitInSequence { index: 2, ..submit }.encode()), None);

        let answer = Replaced {
            step_count: 3,
            replies: vec![(b"one".into(), true), (b"two".into(), false)],
            valid_count: 1,
            obstacle: Some(Obstacle::WokenClient),
            times: [4, 5, 6].map(UnixMillis),
        };
        assert!(BatchStep::is_in(&submit.encode()) && !BatchStep::is_in(&answer.encode()));
        assert_eq!(Replaced::decode(&answer.encode()), Some(answer));
    }
}
