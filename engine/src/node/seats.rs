//! Who has a place on the ring, and which of those places are empty for a moment.

use std::collections::BTreeSet;

use piccolo_gossip::{Member, State};
use piccolo_ring::placement::{Candidate, Placement};
use piccolo_schema::ids::NodeId;
use piccolo_schema::limits::VOTERS_MAX;
use piccolo_schema::time::Moment;

use super::Node;

/// The places on the ring.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(super) struct Seats {
    /// Whose they are, by name.
    pub(super) candidates: Vec<Candidate>,
    /// Those of them who stop, or have stopped, to be started anew.
    pub(super) away: BTreeSet<NodeId>,
    /// Those whose disks are bad.
    ailing: BTreeSet<NodeId>,
    /// Copies of each slot that are to be made: the most that any of them asks for.
    pub(super) copies: usize,
}

impl Seats {
    pub(super) fn placement(&self) -> Placement {
        let placement = Placement::new(&self.candidates, self.copies);
        let placement =
            if self.ailing.is_empty() { placement } else { placement.sparing(&self.ailing) };
        if self.away.is_empty() { placement } else { placement.without(&self.away) }
    }

    /// Whether slots belong where they did: only lives have changed, or who is there.
    pub(super) fn are_those_of(&self, other: &Self) -> bool {
        let place = |of: &Candidate| (of.name.clone(), of.zone.clone(), of.weight);
        self.copies == other.copies
            && self.candidates.iter().map(place).eq(other.candidates.iter().map(place))
    }

    /// Whether nobody holds a place who could take slots.
    pub(super) fn are_empty(&self) -> bool {
        self.candidates.iter().all(|of| self.away.contains(&of.id))
    }
}

impl Node {
    /// The places on the ring as members are now.
    pub(super) fn count_seats(&self, now: Moment) -> Seats {
        let ailing =
            self.reports().filter(|(_, report)| report.ails).map(|(node, _)| node).collect();
        let mut seats = Seats { copies: 1, ailing, ..Seats::default() };
        for member in self.gossip.members() {
            let (id, away) = if self.serves(member, now) {
                (member.id, false)
            } else if self.comes_back(member, now) {
                (member.id, true)
            } else if let Some(before) = self.place_before(member, now) {
                (before, self.seats.away.contains(&before))
            } else {
                continue;
            };
            seats.copies = seats.copies.max(usize::from(member.copies).min(VOTERS_MAX));
            seats.away.extend(away.then_some(id));
            seats.candidates.push(Candidate {
                name: member.name.clone(),
                id,
                zone: member.zone.clone(),
                weight: member.weight,
            });
        }
        if seats.candidates.is_empty() {
            seats.copies = usize::from(self.gossip.me().copies).clamp(1, VOTERS_MAX);
        }
        seats
    }

    /// Whether three members or more can hold slots. A dead member counts until it is removed,
    /// since this node may be the one that is cut off.
    pub(super) fn has_three(&self, now: Moment) -> bool {
        let stays = |member: &&Member| match member.state {
            State::Left => member.may_hold() || self.comes_back(member, now),
            State::Dead => true,
            _ => member.said != State::Leaving || member.returns,
        };
        let holders = self.gossip.members().filter(|member| member.weight > 0).filter(stays);
        self.awaits_founders || holders.count() >= 3
    }

    /// Whether a member serves, or did until a moment ago.
    fn serves(&self, member: &Member, now: Moment) -> bool {
        member.said == State::Alive
            && member.state != State::Left
            && !self.given_up(member, now)
            // Who was dead before this node came has its grace behind it, or soon.
            && (member.state.is_live() || self.lives.was_live(member.id))
            // The dead may come back in their grace, but not in the time of a leaver.
            && (!self.leaving || member.state.is_live())
    }

    /// Whether a member stops, or has stopped, to be started anew within the grace. One that was
    /// removed does not: its last word was no good-bye.
    fn comes_back(&self, member: &Member, now: Moment) -> bool {
        let removed = member.state == State::Left && member.said != State::Left;
        let soon = member.state.is_live()
            || (self.lives.was_live(member.id) && now.since(member.since) < self.config.down_grace);
        member.returns && !removed && soon
    }

    /// The id by which a name held its place in its former life, while the new one is still coming
    /// in: it is about to take it again.
    fn place_before(&self, member: &Member, now: Moment) -> Option<NodeId> {
        let comes = member.said == State::Joining
            && member.state.is_live()
            && now.since(member.since) < self.config.down_grace;
        let held = self.seats.candidates.iter().find(|of| comes && of.name == member.name);
        held.map(|of| of.id)
    }
}
