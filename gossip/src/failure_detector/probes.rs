//! SWIM's failure detector: round-robin probes, first direct (ping), then indirect (ping-req).

use std::collections::{BTreeSet, VecDeque};
use std::net::SocketAddr;
use std::time::Duration;

use piccolo_schema::ids::NodeId;
use piccolo_schema::time::Moment;
use rand::seq::SliceRandom;
use rand::{Rng, RngExt};

use crate::gossip::Gossip;
use crate::indirect_probe::Relays;
use crate::member::State;
use crate::protocol::message::Body;
use crate::timers::Timer;

/// Maximum number of unacknowledged extra pings, sent outside the probe round. The oldest is
/// dropped first.
pub(crate) const EXTRA_PINGS_MAX: usize = 256;

/// The probe in progress, the next targets, and all other pings that await an ack.
#[derive(Clone, Debug)]
pub(crate) struct Probing {
    /// Members still to be probed in this round, the next one last.
    round: Vec<String>,
    /// Members to probe before the rest of the round.
    urgent: BTreeSet<String>,
    current: Option<Probe>,
    pub(crate) relays: Relays,
    extra_pings: VecDeque<ExtraPing>,
    sequence: u32,
}

#[derive(Clone, Debug)]
struct Probe {
    sequence: u32,
    name: String,
    id: NodeId,
    to: SocketAddr,
    began: Moment,
    is_acked: bool,
    /// Number of ping-reqs sent, and of nacks received for them.
    helpers: u32,
    nacks: u32,
}

/// A ping outside the probe round.
#[derive(Clone, Debug)]
struct ExtraPing {
    sequence: u32,
    /// The target's id, if known.
    to: NodeId,
    began: Moment,
}

impl ExtraPing {
    fn is_acked_by(&self, sequence: u32, by: NodeId) -> bool {
        self.sequence == sequence && (self.to == by || !self.to.is_some())
    }
}

impl Probing {
    /// `sequence` is the initial sequence number. It is random, so that acks to an earlier instance
    /// do not match.
    pub(crate) const fn new(sequence: u32) -> Self {
        Self {
            round: Vec::new(),
            urgent: BTreeSet::new(),
            current: None,
            relays: Relays::new(),
            extra_pings: VecDeque::new(),
            sequence,
        }
    }

    #[cfg(test)]
    pub(crate) fn extra_pings(&self) -> usize {
        self.extra_pings.len()
    }

    #[cfg(test)]
    pub(crate) fn round(&self) -> &[String] {
        &self.round
    }

    pub(crate) fn next_sequence(&mut self) -> u32 {
        self.sequence = self.sequence.wrapping_add(1);
        self.sequence
    }

    /// Whether this ack from `by` is expected.
    pub(crate) fn expects_ack(&self, sequence: u32, by: NodeId) -> bool {
        self.current.as_ref().is_some_and(|probe| (probe.sequence, probe.id) == (sequence, by))
            || self.relays.expects_ack(sequence, by)
            || self.extra_pings.iter().any(|extra_pings| extra_pings.is_acked_by(sequence, by))
    }

    /// Whether a nack with this sequence number is expected.
    pub(crate) fn expects_nack(&self, sequence: u32) -> bool {
        self.current.as_ref().is_some_and(|probe| {
            probe.sequence == sequence && !probe.is_acked && probe.nacks < probe.helpers
        })
    }

    /// Counts a nack for the current probe.
    pub(crate) fn count_nack(&mut self) {
        if let Some(probe) = &mut self.current {
            probe.nacks += 1;
        }
    }

    /// Probes a member before the rest of the round.
    pub(crate) fn probe_next(&mut self, name: &str) {
        self.urgent.insert(name.to_owned());
    }

    /// Inserts a new member at a random position of this round (source: SWIM, section 4.3). If it
    /// had to wait for the next round, a node that joined together with many others would be probed
    /// by few of them during their first round.
    pub(crate) fn add_to_round(&mut self, name: &str, rng: &mut impl Rng) {
        let at = rng.random_range(0..=self.round.len());
        self.round.insert(at, name.to_owned());
    }

    /// Removes a member from the round, so that a flapping member is in the round only once.
    pub(crate) fn remove_from_round(&mut self, name: &str) {
        self.round.retain(|known| known != name);
    }

    /// Registers a ping outside the round, and returns its sequence number.
    fn register_extra_ping(&mut self, now: Moment, to: NodeId) -> u32 {
        let sequence = self.next_sequence();
        if self.extra_pings.len() >= EXTRA_PINGS_MAX {
            self.extra_pings.pop_front();
        }
        self.extra_pings.push_back(ExtraPing { sequence, to, began: now });
        sequence
    }
}

impl Gossip {
    /// Ends the current probe and starts the next.
    pub(crate) fn probe(&mut self, now: Moment) {
        if let Some(probe) = self.probing.current.take()
            && !probe.is_acked
        {
            self.stats.probes_failed += 1;
            // A nack shows that this node's network works. Each missed nack suggests that this node
            // is the slow one.
            let has_helpers = probe.helpers > 0;
            self.degrade_local_health(if has_helpers { probe.helpers - probe.nacks } else { 1 });
            self.suspect(now, &probe.name, probe.id);
        }
        self.timers.set(Timer::Probe, now + self.scale_by_local_health(self.config.probe_interval));
        self.check_cluster_conflicts(now);
        let Some((name, id, to)) = self.next_target() else { return };
        let sequence = self.probing.next_sequence();
        let probe =
            Probe { sequence, name, id, to, began: now, is_acked: false, helpers: 0, nacks: 0 };
        self.probing.current = Some(probe);
        self.stats.probes += 1;
        self.timers
            .set(Timer::ProbeTimeout, now + self.scale_by_local_health(self.config.probe_timeout));
        self.send_piggybacked(to, id, Body::Ping(sequence));
    }

    /// Picks urgent members first, then the next of the round. Each new round is shuffled.
    fn next_target(&mut self) -> Option<(String, NodeId, SocketAddr)> {
        while let Some(name) = self.probing.urgent.pop_first() {
            if let Some((id, to)) = self.target(&name) {
                return Some((name, id, to));
            }
        }
        for fresh in [false, true] {
            if fresh {
                let live = self.table.iter().filter(|member| member.state.is_live());
                self.probing.round = live.map(|member| member.name.clone()).collect();
                self.probing.round.shuffle(&mut self.rng);
            }
            while let Some(name) = self.probing.round.pop() {
                if let Some((id, to)) = self.target(&name) {
                    return Some((name, id, to));
                }
            }
        }
        None
    }

    /// The id and address of another live member.
    fn target(&self, name: &str) -> Option<(NodeId, SocketAddr)> {
        let member = self.table.get(name)?;
        (member.state.is_live() && !self.is_us(name)).then_some((member.id, member.peer))
    }

    /// Sends ping-reqs for a probe that timed out, and repeats the direct ping.
    pub(crate) fn probe_indirectly(&mut self) {
        let Some(probe) = &self.probing.current else { return };
        if probe.is_acked {
            return;
        }
        let (sequence, target, address) = (probe.sequence, probe.id, probe.to);
        self.send_piggybacked(address, target, Body::Ping(sequence));
        let helpers = self.send_ping_requests(sequence, target, address);
        if let Some(probe) = &mut self.probing.current {
            probe.helpers = helpers;
        }
    }

    /// Sends ping-reqs to a few random members, and returns how many.
    fn send_ping_requests(&mut self, sequence: u32, target: NodeId, address: SocketAddr) -> u32 {
        let helpers = self.random_peers(self.config.indirect_probes, |member| {
            member.id != target && member.state != State::Suspect
        });
        let count = helpers.len() as u32;
        for (to, id) in helpers {
            // Piggyback any suspicion of the target: confirmations decide its timeout.
            let request = Body::PingRequest { sequence, target, address };
            self.send_piggybacked_about(to, id, request, target);
        }
        count
    }

    /// Sends a ping outside the round.
    pub(crate) fn ping(&mut self, now: Moment, to: SocketAddr, to_id: NodeId) {
        let sequence = self.probing.register_extra_ping(now, to_id);
        self.send_piggybacked(to, to_id, Body::Ping(sequence));
    }

    /// Sends a ping outside the round, and ping-reqs at the same time.
    pub(crate) fn ping_with_helpers(&mut self, now: Moment, to: SocketAddr, to_id: NodeId) {
        let sequence = self.probing.register_extra_ping(now, to_id);
        self.send_piggybacked(to, to_id, Body::Ping(sequence));
        self.send_ping_requests(sequence, to_id, to);
    }

    /// Handles an ack from the member `by`.
    pub(crate) fn handle_ack(&mut self, now: Moment, from: SocketAddr, sequence: u32, by: NodeId) {
        if let Some(probe) = &mut self.probing.current
            && (probe.sequence, probe.id) == (sequence, by)
        {
            let (first, direct) = (!probe.is_acked, from == probe.to);
            probe.is_acked = true;
            let began = probe.began;
            if first {
                self.improve_local_health();
            }
            if first && direct {
                self.stats.probe_times.count(now.since(began));
            }
            self.refuse_name_conflicts(by, began);
            return;
        }
        if let Some((to, id, sequence)) = self.probing.relays.take_requester(sequence, by) {
            self.send_piggybacked(to, id, Body::Ack { sequence, by });
            return;
        }
        let extra_ping = self
            .probing
            .extra_pings
            .iter()
            .position(|extra_ping| extra_ping.is_acked_by(sequence, by));
        if let Some(extra_ping) =
            extra_ping.and_then(|index| self.probing.extra_pings.remove(index))
        {
            self.refuse_name_conflicts(by, extra_ping.began);
        }
    }

    /// Compensates for this node's own pause: discards the current probe, and extends the suspicion
    /// timeouts by the lost time.
    pub(crate) fn compensate_for_pause(&mut self, late: Duration) {
        self.stats.pauses += 1;
        self.degrade_local_health(1);
        self.suspicions.extend_timeouts(late);
        if let Some(probe) = self.probing.current.take() {
            self.probing.probe_next(&probe.name);
        }
    }
}
