//! How much may happen in a world.

use crate::replica::Event;

/// What may happen how often, from now on.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(crate) struct Budget {
    /// Writes of clients, over all slots.
    pub(crate) writes: u8,
    /// Replicas that stand, or ask whether they should.
    pub(crate) stands: u8,
    /// Replicas that say again what may have been lost.
    pub(crate) resumes: u8,
    /// Leaders that ask somebody once more where it stands, since they heard of another epoch.
    pub(crate) questions: u8,
    /// Nodes that begin anew with their memory.
    pub(crate) restarts: u8,
    /// Nodes that forget everything.
    pub(crate) deaths: u8,
    /// Changes of config and transfers that are begun.
    pub(crate) steps: u8,
    /// Leaders that go on without somebody.
    pub(crate) absences: u8,
    /// Snapshots that are begun.
    pub(crate) snapshots: u8,
    /// Followers that give their copies up.
    pub(crate) losses: u8,
    /// Replicas that go on in a new era.
    pub(crate) revivals: u8,
    /// Leaders that replace a voter by its placeholder.
    pub(crate) reservations: u8,
    /// Replicas that give the placeholder's vote to the successor.
    pub(crate) successions: u8,
}

impl Budget {
    pub(crate) const NONE: Self = Self {
        writes: 0,
        stands: 0,
        resumes: 0,
        questions: 0,
        restarts: 0,
        deaths: 0,
        steps: 0,
        absences: 0,
        snapshots: 0,
        losses: 0,
        revivals: 0,
        reservations: 0,
        successions: 0,
    };

    /// For the time before.
    pub(crate) const ENDLESS: Self = Self {
        writes: u8::MAX,
        resumes: u8::MAX,
        steps: u8::MAX,
        snapshots: u8::MAX,
        ..Self::NONE
    };

    /// Whether everything has happened that changes who holds what.
    pub(crate) fn is_spent(self) -> bool {
        [self.writes, self.deaths, self.steps, self.absences, self.losses, self.revivals] == [0; 6]
            && [self.reservations, self.successions] == [0; 2]
    }

    /// What is left for this to happen.
    pub(crate) fn of(&mut self, event: Event) -> Option<&mut u8> {
        match event {
            Event::Write(_) => Some(&mut self.writes),
            Event::Stand => Some(&mut self.stands),
            Event::Resume => Some(&mut self.resumes),
            Event::Rebalance(_) => Some(&mut self.steps),
            Event::GoOn(_) => Some(&mut self.absences),
            Event::Open(_) => Some(&mut self.snapshots),
            Event::Revive => Some(&mut self.revivals),
            Event::Reserve { .. } => Some(&mut self.reservations),
            Event::PassVote => Some(&mut self.successions),
            Event::GiveUp => Some(&mut self.losses),
            Event::Receive { .. } | Event::Epoch { .. } | Event::Walk | Event::Renew(_) => None,
        }
    }
}
