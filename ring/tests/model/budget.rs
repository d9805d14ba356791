//! Event budgets, which keep the state space finite.

use crate::replica::Event;

/// How many more times each kind of event may happen.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(crate) struct Budget {
    /// Writes of clients, over all slots.
    pub(crate) writes: u8,
    /// Campaigns, each starting with a pre-vote.
    pub(crate) campaigns: u8,
    /// Ticks, which retransmit messages.
    pub(crate) ticks: u8,
    /// Probes that a leader repeats because a lease epoch changed.
    pub(crate) probes: u8,
    /// Nodes whose links all reconnect, and that keep their state.
    pub(crate) reconnects: u8,
    /// Nodes that stop or crash, and resume from their disk.
    pub(crate) restarts: u8,
    /// Disks that stall.
    pub(crate) stalls: u8,
    /// Leaders that request fsyncs of their last change.
    pub(crate) fsync_requests: u8,
    /// Nodes that crash and lose their state, including any disk.
    pub(crate) crashes: u8,
    /// Config changes and leader transfers.
    pub(crate) steps: u8,
    /// Leaders that continue without a silent voter.
    pub(crate) silent_voters: u8,
    /// Snapshots started.
    pub(crate) snapshots: u8,
    /// Followers that discard their entries.
    pub(crate) discards: u8,
    /// Replicas that start a new era.
    pub(crate) new_eras: u8,
    /// Leaders that replace a voter by its placeholder.
    pub(crate) reservations: u8,
    /// Replicas that give the placeholder's vote to the successor.
    pub(crate) successions: u8,
}

impl Budget {
    pub(crate) const NONE: Self = Self::each(0);

    /// The budget for setting up the initial state.
    pub(crate) const UNLIMITED: Self = Self::each(u8::MAX);

    /// Every kind of event may happen `count` times.
    pub(crate) const fn each(count: u8) -> Self {
        Self {
            writes: count,
            campaigns: count,
            ticks: count,
            probes: count,
            reconnects: count,
            restarts: count,
            stalls: count,
            fsync_requests: count,
            crashes: count,
            steps: count,
            silent_voters: count,
            snapshots: count,
            discards: count,
            new_eras: count,
            reservations: count,
            successions: count,
        }
    }

    /// Whether every budgeted event that changes data or membership has happened.
    pub(crate) fn is_spent(self) -> bool {
        [self.writes, self.crashes, self.steps, self.silent_voters, self.discards, self.new_eras]
            == [0; 6]
            && [self.reservations, self.successions, self.restarts, self.stalls] == [0; 4]
    }

    /// The counter that limits `event`, if any.
    pub(crate) fn counter_for(&mut self, event: Event) -> Option<&mut u8> {
        match event {
            Event::Write(_) => Some(&mut self.writes),
            Event::Campaign => Some(&mut self.campaigns),
            Event::Tick => Some(&mut self.ticks),
            Event::Rebalance(_) => Some(&mut self.steps),
            Event::ContinueWithout(_) => Some(&mut self.silent_voters),
            Event::OpenSnapshot(_) => Some(&mut self.snapshots),
            Event::StartNewEra => Some(&mut self.new_eras),
            Event::Reserve { .. } => Some(&mut self.reservations),
            Event::PassVote => Some(&mut self.successions),
            Event::DiscardEntries => Some(&mut self.discards),
            Event::Restart(_) => Some(&mut self.restarts),
            Event::Stall => Some(&mut self.stalls),
            Event::RequestFsyncs => Some(&mut self.fsync_requests),
            Event::Receive(_)
            | Event::Fsync
            | Event::Permit(_)
            | Event::StepDown
            | Event::RepairDisk
            | Event::Rebind { .. }
            | Event::CampaignWithoutMoreVoters
            | Event::Epoch { .. }
            | Event::SendChunk
            | Event::Reconnect(_) => None,
        }
    }
}
