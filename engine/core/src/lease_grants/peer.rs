//! The heartbeat schedule for one peer: when to send the next heartbeat, and what it carries.

use std::net::SocketAddr;
use std::time::Duration;

use piccolo_schema::time::Moment;

use super::LEASE_GRANT;

/// The time from an answered heartbeat to the next one. About half of the lease is left then.
const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(400);

/// The time after which an unanswered heartbeat is retried. Five retries fit into a lease, and six
/// into a grant.
const RETRY_INTERVAL: Duration = Duration::from_millis(100);

/// How much longer one node of a pair waits. It then receives the peer's heartbeat first and
/// piggybacks its own on the reply, so an exchange takes three datagrams instead of four.
const PIGGYBACK_DELAY: Duration = Duration::from_millis(50);

/// The content of a heartbeat.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct HeartbeatContent {
    pub(crate) sent_at: Moment,
    /// It requests a lease grant, and not only a reply.
    pub(crate) requests_lease: bool,
    /// It carries this node's status report, which the peer may not have yet.
    pub(crate) carries_report: bool,
}

/// The state of this node's heartbeats to one peer.
#[derive(Clone, Copy, Debug)]
pub(super) struct Peer {
    pub(super) address: SocketAddr,
    /// No TCP link to the peer can be opened, so no lease is requested or granted.
    pub(super) is_link_down: bool,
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
}

impl Peer {
    /// A peer that has not been sent a heartbeat yet.
    pub(super) const fn new(address: SocketAddr, is_initiator: bool) -> Self {
        let (unanswered_since, sent_report_seq_and_time) = (Moment(0), (0, Moment(0)));
        Self {
            address,
            is_link_down: false,
            is_initiator,
            last_send_and_lease_request: None,
            unanswered_since,
            last_answered_send: None,
            sent_report_seq_and_time,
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
        self.last_answered_send = self.last_answered_send.max(Some(sent));
    }

    /// When the next heartbeat is due. The short retry interval applies if the last one is
    /// unanswered or requested no lease, or the peer lacks report `urgent_report` or a later one.
    pub(super) fn next_heartbeat_at(&self, urgent_report: u64) -> Moment {
        let Some((last_sent, requests_lease)) = self.last_send_and_lease_request else {
            return Moment(0);
        };
        match self.last_answered_send {
            Some(sent)
                if sent >= self.unanswered_since
                    && requests_lease
                    && self.acked_status_report_seq() >= urgent_report =>
            {
                sent + HEARTBEAT_INTERVAL
                    + if self.is_initiator { PIGGYBACK_DELAY } else { Duration::ZERO }
            }
            _ => last_sent + RETRY_INTERVAL,
        }
    }

    /// Whether the next heartbeat is due soon enough to piggyback it on a reply.
    pub(super) fn is_due_soon(&self, now: Moment) -> bool {
        self.last_send_and_lease_request
            .is_none_or(|(last_sent, _)| now.since(last_sent) >= HEARTBEAT_INTERVAL / 2)
    }

    /// Builds a heartbeat and records it as sent. It requests a lease only if the peer has replied
    /// recently and TCP is up. It carries report number `report` unless the peer surely has it.
    pub(super) fn build_next_heartbeat(&mut self, now: Moment, report: u64) -> HeartbeatContent {
        // Truncate to whole milliseconds, as the reply echoes it.
        let sent_at = Moment(now.0 / 1000 * 1000);
        if self
            .last_answered_send
            .is_some_and(|last_answered_send| last_answered_send >= self.unanswered_since)
        {
            self.unanswered_since = sent_at;
        }
        let is_responsive = self
            .last_answered_send
            .is_some_and(|last_answered_send| now.since(last_answered_send) < LEASE_GRANT);
        let requests_lease = is_responsive && !self.is_link_down;
        self.last_send_and_lease_request = Some((sent_at, requests_lease));
        let carries_report = !requests_lease || self.acked_status_report_seq() != report;
        if !requests_lease || self.sent_report_seq_and_time.0 != report {
            self.sent_report_seq_and_time = (report, sent_at);
        }
        HeartbeatContent { sent_at, requests_lease, carries_report }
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
