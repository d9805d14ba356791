//! Reaches a member by its name, through whichever node answers. Behind a load balancer that is
//! another node for each request, so no single failure counts.

use std::time::{Duration, Instant};

use piccolo_admin_api::AWAIT_LEAVE_OUTCOME_QUERY;
use piccolo_admin_api::leave::{DEPARTURE_PATH, MemberDeparture};
use piccolo_admin_api::status::{MemberState, NodeHealth, ShardStatus, Status};

use super::leaver::{POLL_INTERVAL, Poll, slots_left_to_hand_over, unconfirmed_leave_error};
use crate::deadline::{Deadline, pause};
use crate::error::CliError;
use crate::http;
use crate::nodes::Nodes;

/// How long a request is repeated, and how long the leaving node's own port must stay closed.
const RETRY_TIMEOUT: Duration = Duration::from_secs(3);

/// A member that is asked through other nodes.
pub(super) struct Relay {
    /// The query that names it.
    query: String,
    /// Replaces the node's uptime as the clock of the progress.
    started_at: Instant,
    /// Whether the member itself sent the last reply.
    was_asked_directly: bool,
    /// While the port is closed: when that means that the member is gone.
    gone_at: Option<Deadline>,
}

impl Relay {
    #[expect(clippy::disallowed_methods, reason = "the command waits in real time")]
    pub(super) fn new(name: &str) -> Self {
        Self {
            query: format!("name={}", http::percent_encoded(name.as_bytes())),
            started_at: Instant::now(),
            was_asked_directly: false,
            gone_at: None,
        }
    }

    pub(super) fn path(&self, route: &str) -> String {
        format!("{route}?{}", self.query)
    }

    /// The member's status, and whether it has left and no longer runs.
    pub(super) fn fetch(&self, admin: &Nodes) -> Result<(Status, bool), CliError> {
        let reply: MemberDeparture = retry(|| http::fetch(admin, &self.path(DEPARTURE_PATH)))?;
        let has_left = reply.state == MemberState::Left && reply.departure.is_none();
        Ok((self.status_of(reply), has_left))
    }

    /// Polls the member, whose previous status is `last`.
    pub(super) fn poll(&mut self, admin: &Nodes, last: &Status) -> Poll {
        let path = format!("{}&{AWAIT_LEAVE_OUTCOME_QUERY}", self.path(DEPARTURE_PATH));
        let unconfirmed = || Poll::Ended(Err(unconfirmed_leave_error(last)));
        let gone_at = self.gone_at.take();
        let reply = match http::fetch::<MemberDeparture>(admin, &path) {
            Ok(reply) => reply,
            Err(error @ CliError::Refused { status: 401 | 403, .. }) => {
                return Poll::Ended(Err(error));
            }
            Err(CliError::Unreachable { closed: true, .. }) if self.was_asked_directly => {
                self.gone_at = gone_at.or_else(|| Some(Deadline::after(RETRY_TIMEOUT)));
                let is_gone = self.gone_at.and_then(Deadline::remaining).is_none();
                return if is_gone { unconfirmed() } else { Poll::Silence(None) };
            }
            Err(error) => return Poll::Silence(Some(error)),
        };
        self.was_asked_directly = reply.seen_by == reply.name;
        let (name, slots) = (last.name.clone(), slots_left_to_hand_over(last));
        match reply.state {
            _ if reply.id != last.id => unconfirmed(),
            _ if reply.departure.is_some() => Poll::Status(Box::new(self.status_of(reply))),
            // Another command has read the outcome, or its datagram was lost.
            MemberState::Left if last.leaving && slots == 0 => Poll::Ended(Ok(())),
            MemberState::Left | MemberState::Dead => unconfirmed(),
            MemberState::Stopped => Poll::Ended(Err(CliError::StaysMember { name, slots })),
            _ => Poll::Status(Box::new(self.status_of(reply))),
        }
    }

    /// The fields that the command uses of the status that the member itself would send.
    fn status_of(&self, reply: MemberDeparture) -> Status {
        let MemberDeparture { cluster, name, id, departure, slots_led, moves, .. } = reply;
        Status {
            cluster: Some(cluster),
            name,
            id,
            uptime_seconds: self.started_at.elapsed().as_secs(),
            leaving: departure.is_some(),
            departure,
            shards: vec![ShardStatus { slots_led, ..ShardStatus::default() }],
            nodes: vec![NodeHealth { moves, ..NodeHealth::default() }],
            ..Status::default()
        }
    }
}

/// Repeats an idempotent request while another node might answer it.
pub(super) fn retry<T>(request: impl Fn() -> Result<T, CliError>) -> Result<T, CliError> {
    let deadline = Deadline::after(RETRY_TIMEOUT);
    loop {
        match request() {
            Err(
                CliError::Unreachable { .. }
                | CliError::NoneAnswers { .. }
                | CliError::NotANode { .. }
                | CliError::Refused { status: 503, .. },
            ) if deadline.remaining().is_some() => pause(POLL_INTERVAL),
            result => return result,
        }
    }
}
