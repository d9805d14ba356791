//! The heartbeat schedule for one peer: when to send the next heartbeat, and what it carries.

use std::net::SocketAddr;
use std::time::Duration;

use piccolo_gossip::HeartbeatQuery;
use piccolo_schema::time::Moment;

use super::{RetryHistory, Timing};

/// The least time between two regular heartbeats to a passive peer.
const PASSIVE_INTERVAL_MIN: Duration = Duration::from_secs(4);

/// What the schedules for all peers depend on.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Schedule {
    /// The number of the latest status report that peers must get at once.
    pub(super) urgent_report_seq: u64,
    /// The same for a report that passive peers must get within `PASSIVE_INTERVAL_MIN`.
    pub(super) slot_counts_report_seq: u64,
    /// Heartbeats are as frequent as retries, to measure packet loss sooner.
    pub(super) measures_loss: bool,
}

/// The state of this node's heartbeats to one peer.
#[derive(Clone, Copy, Debug)]
pub(super) struct Peer {
    pub(super) address: SocketAddr,
    /// No TCP link to the peer can be opened, so no lease is requested or granted.
    pub(super) is_link_down: bool,
    /// A handshake with the peer is late, so the peer is not passive.
    pub(super) is_link_suspect: bool,
    /// This node needs no lease from the peer: it sends its report now and then, and requests a
    /// lease only while the peer does.
    pub(super) is_passive: bool,
    /// It is the turn of this passive peer to get a heartbeat.
    pub(super) has_turn: bool,
    /// The timing of this node's grants to the peer.
    pub(super) granted_timing: Timing,
    /// The timing of the peer's latest grant.
    pub(super) held_timing: Option<Timing>,
    /// The peer, not this node, starts each exchange; this node piggybacks on the reply.
    is_initiator: bool,
    /// When the latest heartbeat was sent, and whether it requested a grant.
    last_send_and_lease_request: Option<(Moment, bool)>,
    /// When the first unanswered heartbeat was sent, or else the latest heartbeat.
    unanswered_since: Moment,
    /// When the latest answered heartbeat was sent.
    last_answered_send: Option<Moment>,
    /// The number of the report last sent to the peer, and when it was first sent.
    sent_report_seq_and_time: (u64, Moment),
    pub(super) retries: RetryHistory,
}

impl Peer {
    /// A peer that has not been sent a heartbeat yet.
    pub(super) const fn new(address: SocketAddr, is_initiator: bool) -> Self {
        let (unanswered_since, sent_report_seq_and_time) = (Moment(0), (0, Moment(0)));
        Self {
            address,
            is_link_down: false,
            is_link_suspect: false,
            is_passive: false,
            has_turn: false,
            granted_timing: Timing::Short,
            held_timing: None,
            is_initiator,
            last_send_and_lease_request: None,
            unanswered_since,
            last_answered_send: None,
            sent_report_seq_and_time,
            retries: RetryHistory::EMPTY,
        }
    }

    /// This peer at another address.
    pub(super) const fn with_address(self, address: SocketAddr) -> Self {
        Self { address, ..self }
    }

    /// When the latest answered heartbeat was sent.
    pub(super) const fn last_answered_send(&self) -> Option<Moment> {
        self.last_answered_send
    }

    /// Records the reply to the heartbeat that was sent at `sent`.
    pub(super) fn record_reply(&mut self, sent: Moment) {
        let began = self.unanswered_since;
        if sent >= began && self.last_answered_send.is_some_and(|at| at < began) {
            self.retries.record(self.last_send_and_lease_request.is_some_and(|(at, _)| at > began));
        }
        self.last_answered_send = self.last_answered_send.max(Some(sent));
    }

    /// The timing of this node's heartbeats.
    pub(super) fn timing(&self) -> Timing {
        self.held_timing.unwrap_or(self.granted_timing)
    }

    /// Whether the peer has replied within the length of a grant.
    pub(super) fn has_recent_reply(&self, now: Moment) -> bool {
        self.last_answered_send.is_some_and(|sent| now.since(sent) < self.timing().grant())
    }

    /// Whether the peer replies to heartbeats, however rare they are.
    pub(super) fn is_answering(&self, now: Moment) -> bool {
        self.last_answered_send.is_some_and(|sent| {
            sent >= self.unanswered_since
                || now.since(self.unanswered_since) < self.timing().grant()
        })
    }

    /// When the next heartbeat is due.
    pub(super) fn next_heartbeat_at(&self, schedule: Schedule) -> Moment {
        let Some((last_sent, requests_lease)) = self.last_send_and_lease_request else {
            return Moment(0);
        };
        let (timing, acked_report) = (self.timing(), self.acked_status_report_seq());
        let answered = self.last_answered_send.filter(|sent| *sent >= self.unanswered_since);
        let Some(sent) = answered.filter(|_| requests_lease || self.is_passive) else {
            return last_sent + timing.retry_interval();
        };
        if acked_report < schedule.urgent_report_seq {
            return last_sent + timing.urgent_interval();
        }
        let interval = if !self.is_passive {
            if schedule.measures_loss {
                timing.retry_interval()
            } else {
                timing.heartbeat_interval()
            }
        } else if self.has_turn || acked_report < schedule.slot_counts_report_seq {
            PASSIVE_INTERVAL_MIN
        } else {
            return Moment::NEVER;
        };
        sent + interval + if self.is_initiator { timing.piggyback_delay() } else { Duration::ZERO }
    }

    /// Whether to piggyback a heartbeat on a reply: it is due soon, or a passive peer `has_grant`
    /// and expects a request in return.
    pub(super) fn should_piggyback(&self, now: Moment, has_grant: bool) -> bool {
        self.last_send_and_lease_request.is_none_or(|(last_sent, requests_lease)| {
            now.since(last_sent) >= self.timing().heartbeat_interval() / 2
                || self.is_passive && has_grant && !requests_lease && self.may_request_lease(now)
        })
    }

    fn may_request_lease(&self, now: Moment) -> bool {
        self.has_recent_reply(now) && !self.is_link_down
    }

    /// Builds a heartbeat and records it as sent. It requests a lease only if the peer has replied
    /// recently and TCP is up. It carries report number `report` unless the peer surely has it.
    pub(super) fn build_next_heartbeat(&mut self, now: Moment, report: u64) -> HeartbeatQuery {
        // Truncate to whole milliseconds, as the reply echoes it.
        let sent_at = Moment(now.0 / 1000 * 1000);
        if self
            .last_answered_send
            .is_some_and(|last_answered_send| last_answered_send >= self.unanswered_since)
        {
            self.unanswered_since = sent_at;
        }
        self.has_turn = false;
        let requests_lease = self.may_request_lease(now);
        self.last_send_and_lease_request = Some((sent_at, requests_lease));
        let carries_report = !requests_lease || self.acked_status_report_seq() != report;
        if !requests_lease || self.sent_report_seq_and_time.0 != report {
            self.sent_report_seq_and_time = (report, sent_at);
        }
        HeartbeatQuery { sent: sent_at, asks: requests_lease, has_report: carries_report }
    }

    /// The number of the report that the peer certainly has. Zero if it may have none, or may have
    /// forgotten it.
    fn acked_status_report_seq(&self) -> u64 {
        if self.last_answered_send >= Some(self.sent_report_seq_and_time.1) {
            self.sent_report_seq_and_time.0
        } else {
            0
        }
    }
}
