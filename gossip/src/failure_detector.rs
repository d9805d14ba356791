//! The state of the failure detector: SWIM's probes and suspicions, with Lifeguard's extensions.
//! The protocol steps are in `gossip/failure_detection.rs`.

mod local_health;
pub(crate) mod probes;
mod refutation_times;
pub(crate) mod relays;
mod suspicions;

use std::net::SocketAddr;
use std::time::Duration;

use piccolo_schema::ids::NodeId;
use piccolo_schema::time::Moment;

use crate::config::Config;
use local_health::LocalHealth;
use probes::{Probe, Probes};
use relays::{Relays, Requester};
use suspicions::Suspicions;

/// The pings that await an ack, the running suspicions, and this node's own health.
#[derive(Clone, Debug)]
pub(crate) struct FailureDetector {
    pub(crate) probes: Probes,
    /// The pings that this node has sent for other members' ping-reqs, and that await an ack.
    pub(crate) relays: Relays,
    pub(crate) suspicions: Suspicions,
    /// Lifeguard's score of how slow this node itself seems, which stretches its probe timing.
    pub(crate) health: LocalHealth,
}

/// The ping that an ack answers.
#[derive(Clone, Copy, Debug)]
pub(crate) enum AckedPing {
    /// The current probe, of the member at `to`. It may be acknowledged several times.
    Probe { to: SocketAddr, began: Moment, is_first_ack: bool },
    /// A ping on behalf of another member.
    Relayed(Requester),
    /// A ping outside the probe round.
    OutOfRound { began: Moment },
}

impl FailureDetector {
    /// `sequence` is the initial sequence number: see [`Probes::new`].
    pub(crate) fn new(sequence: u32, config: &Config) -> Self {
        Self {
            probes: Probes::new(sequence),
            relays: Relays::default(),
            suspicions: Suspicions::default(),
            health: LocalHealth::new(config.health_max),
        }
    }

    /// Whether this ack from `by` is expected.
    pub(crate) fn expects_ack(&self, sequence: u32, by: NodeId) -> bool {
        self.probes.expects_ack(sequence, by) || self.relays.expects_ack(sequence, by)
    }

    /// Records an ack from the member `by`, and returns the ping that it answers, if any. The first
    /// ack of the current probe improves the local health.
    pub(crate) fn record_ack(&mut self, sequence: u32, by: NodeId) -> Option<AckedPing> {
        if let Some(probe) = &mut self.probes.current
            && (probe.sequence, probe.target_id) == (sequence, by)
        {
            let is_first_ack = !std::mem::replace(&mut probe.is_acked, true);
            if is_first_ack {
                self.health.improve();
            }
            return Some(AckedPing::Probe {
                to: probe.target_address,
                began: probe.started_at,
                is_first_ack,
            });
        }
        if let Some(requester) = self.relays.take_requester(sequence, by) {
            return Some(AckedPing::Relayed(requester));
        }
        self.probes
            .take_out_of_round_ping(sequence, by)
            .map(|began| AckedPing::OutOfRound { began })
    }

    /// Ends the current probe, and returns it if it has failed. A failure degrades the local health
    /// by each missed nack, or by one if no ping-req was sent.
    pub(crate) fn end_probe_and_take_if_failed(&mut self) -> Option<Probe> {
        let probe = self.probes.current.take().filter(|probe| !probe.is_acked)?;
        // A nack shows that this node's network works. Each missed nack suggests that this node is
        // the slow one.
        self.health.degrade(if probe.ping_requests_sent > 0 {
            probe.ping_requests_sent - probe.nack_count
        } else {
            1
        });
        Some(probe)
    }

    /// Compensates for this node's own pause: degrades the local health, extends the suspicion
    /// timeouts by the lost time, and discards the current probe, whose target is probed again
    /// soon.
    pub(crate) fn compensate_for_pause(&mut self, late: Duration) {
        self.health.degrade(1);
        self.suspicions.extend_timeouts(late);
        if let Some(probe) = self.probes.current.take() {
            self.probes.prioritize_target(&probe.target_name);
        }
    }
}
