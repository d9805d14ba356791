//! What is said in a roll call. It travels in messages of no reign, which no replica sends, and
//! which nodes that know no roll calls take for the question where they stand and its answer.

use std::time::Duration;

use piccolo_schema::ids::{Era, Slot, Term, Version};
use piccolo_schema::slot_message::{Body, Changes, SlotMessage};
use piccolo_schema::time::Moment;

use super::verdict::{Holding, Place};
use crate::disk::stand::Stand;

/// In the `epoch` of an answer, by its number there; the next number is [`Word::Saved`].
const PLACES: [Place; 4] = [Place::Nowhere, Place::Shelf, Place::Follower, Place::Leader];

/// Time for which the answers to a call count.
pub(super) const CALL: Duration = Duration::from_secs(3);

/// The number of a question that is first asked at this moment. Never zero.
pub(super) fn number_at(moment: Moment) -> u32 {
    (moment.0 / 1000) as u32 | 1
}

/// One word about a slot.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Word {
    /// What do you hold, if your roll has this digest?
    WhatIsHeld(u32),
    Held(Holding),
    /// To the leader: say when the copy on my shelf is needed no more.
    IsItSaved,
    Saved,
}

impl Word {
    /// The message that says it, as the question of this number or in answer to that.
    pub(super) fn message(self, slot: Slot, number: u32) -> SlotMessage {
        let question = |kind, digest: u32| {
            let prev = Version { term: Term(kind), seq: digest.into() };
            let committed = Version { term: Term(0), seq: number.into() };
            (Era(0), Body::Append { prev, committed, changes: Changes::new() })
        };
        let answer = |Stand { era, last }, epoch| {
            (era, Body::Ack { last, member: true, epoch, config: number })
        };
        let (era, body) = match self {
            Self::WhatIsHeld(digest) => question(0, digest),
            Self::IsItSaved => question(1, 0),
            Self::Held(Holding { stand, place }) => answer(stand, place as u64),
            Self::Saved => answer(Stand::default(), PLACES.len() as u64),
        };
        SlotMessage { slot, era, term: Term(0), body }
    }

    /// What a message says, and its number: zero from a node that calls no roll.
    pub(super) fn of(message: &SlotMessage) -> Option<(Self, u32)> {
        let held =
            |last, place| Self::Held(Holding { stand: Stand { era: message.era, last }, place });
        match (message.term, &message.body) {
            (Term(0), Body::Append { prev, committed, .. }) => {
                let word = if prev.term == Term(0) {
                    Self::WhatIsHeld(prev.seq as u32)
                } else {
                    Self::IsItSaved
                };
                Some((word, committed.seq as u32))
            }
            (Term(0), &Body::Ack { last, member: true, epoch, config }) => Some((
                PLACES.get(epoch as usize).map_or(Self::Saved, |place| held(last, *place)),
                config,
            )),
            (_, Body::Ack { last: Version::ZERO, .. }) => Some((Self::Held(Holding::default()), 0)),
            (_, &Body::Ack { last, .. }) => Some((held(last, Place::Follower), 0)),
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_word_is_read_as_it_was_said() {
        let stand = Stand { era: Era::FIRST, last: Version { term: Term(3), seq: 4 } };
        let held = PLACES.map(|place| Word::Held(Holding { stand, place }));
        for word in
            [Word::WhatIsHeld(u32::MAX), Word::IsItSaved, Word::Saved].into_iter().chain(held)
        {
            assert_eq!(Word::of(&word.message(Slot::default(), 7)), Some((word, 7)));
        }
    }
}
