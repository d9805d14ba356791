//! One node of `piccolo leave`: starts or cancels its leave, and polls it for the outcome.

use std::time::Duration;

use piccolo_admin_api::leave::{CANCEL_PATH, START_PATH, URGENT_QUERY};
use piccolo_admin_api::status::{MemberState, Status};
use piccolo_admin_api::{AWAIT_LEAVE_OUTCOME_QUERY, FORCE_REMOVAL_QUERY};
use serde::de::DeserializeOwned;

use super::relay::{Relay, retry};
use super::target::Target;
use crate::deadline::{Deadline, pause};
use crate::error::CliError;
use crate::http;
use crate::nodes::Nodes;

/// How often a single node is polled.
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Time without an answer after which the node counts as gone: a failed machine closes no port.
const NO_REPLY_TIMEOUT: Duration = Duration::from_mins(1);

/// Seconds within which an accepted request shows in the node's status; it needs some 0.1.
const EFFECT_TIMEOUT_SECONDS: u64 = 5;

/// A node, and the last status that it sent.
pub(super) struct Leaver {
    admin: Nodes,
    /// `None` if `admin` is the node's own address.
    relay: Option<Relay>,
    pub(super) status: Status,
    /// It had left before the command began.
    pub(super) has_left: bool,
}

/// How a node should leave.
#[derive(Clone, Copy)]
pub(super) struct StartOptions {
    /// It leaves even if the other nodes lack room.
    pub(super) force: bool,
    /// Its migrations do not yield to clients.
    pub(super) urgent: bool,
}

/// The result of one poll.
pub(super) enum Poll {
    Status(Box<Status>),
    /// No status came. The error is that of a node which should have passed the poll on.
    Silence(Option<CliError>),
    /// The node is gone, or the command cannot go on.
    Ended(Result<(), CliError>),
}

impl Leaver {
    pub(super) fn find(Target { admin, name }: Target) -> Result<Self, CliError> {
        let relay = name.as_deref().map(Relay::new);
        let (status, has_left) = fetch_status(&admin, relay.as_ref())?;
        Ok(Self { admin, relay, status, has_left })
    }

    /// Sends GET `path` to the node, or to one that passes requests on to it.
    pub(super) fn fetch<T: DeserializeOwned>(&self, path: &str) -> Result<T, CliError> {
        let fetch = || http::fetch(&self.admin, path);
        if self.relay.is_some() { retry(fetch) } else { fetch() }
    }

    /// Asks the node to leave.
    pub(super) fn start(&self, options: StartOptions) -> Result<(), CliError> {
        let StartOptions { force, urgent } = options;
        let query = [force.then_some(FORCE_REMOVAL_QUERY), urgent.then_some(URGENT_QUERY)];
        let query: Vec<_> = query.into_iter().flatten().collect();
        self.post("/v1/node/leave", START_PATH, &query)
    }

    /// Asks the node to stay, and waits until it does.
    pub(super) fn cancel(&self) -> Result<(), CliError> {
        let name = self.status.name.clone();
        self.post("/v1/node/leave/cancel", CANCEL_PATH, &[])?;
        let deadline = Deadline::after(Duration::from_secs(EFFECT_TIMEOUT_SECONDS));
        while fetch_status(&self.admin, self.relay.as_ref())?.0.leaving {
            deadline.pause_or(POLL_INTERVAL, CliError::LeaveNotCanceled { name: name.clone() })?;
        }
        Ok(())
    }

    /// Polls the node until it has finished or is gone, and passes each status to `show`. Fails
    /// unless the node has left within `seconds`.
    pub(super) fn wait_until_left(
        mut self,
        seconds: u64,
        interval: Duration,
        show: impl Fn(&Status) -> Result<(), CliError>,
    ) -> Result<(), CliError> {
        let deadline = Deadline::after(Duration::from_secs(seconds));
        let mut silence = Deadline::after(NO_REPLY_TIMEOUT);
        let mut first_uptime = None;
        while deadline.remaining().is_some() {
            match self.poll() {
                Poll::Ended(outcome) => return outcome,
                Poll::Status(now) => {
                    // A leave can also be canceled before any poll has seen it.
                    let first = *first_uptime.get_or_insert(now.uptime_seconds);
                    let is_due = now.uptime_seconds.saturating_sub(first) > EFFECT_TIMEOUT_SECONDS;
                    if !now.leaving && (self.status.leaving || is_due) {
                        return Err(CliError::LeaveCanceled { name: now.name });
                    }
                    (self.status, silence) = (*now, Deadline::after(NO_REPLY_TIMEOUT));
                }
                Poll::Silence(_) if silence.remaining().is_some() => {}
                Poll::Silence(None) => return Err(unconfirmed_leave_error(&self.status)),
                Poll::Silence(Some(cause)) => {
                    let (name, cause) = (self.status.name, Box::new(cause));
                    return Err(CliError::LeaveUnobserved { name, cause });
                }
            }
            if has_finished(&self.status) {
                return check_leave_succeeded(&self.status);
            }
            show(&self.status)?;
            pause(interval);
        }
        let slots = slots_left_to_hand_over(&self.status);
        Err(CliError::StillLeaving { name: self.status.name, slots, seconds })
    }

    fn poll(&mut self) -> Poll {
        if let Some(relay) = &mut self.relay {
            return relay.poll(&self.admin, &self.status);
        }
        match http::fetch::<Status>(&self.admin, &format!("/v1/node?{AWAIT_LEAVE_OUTCOME_QUERY}")) {
            Ok(now) if now.id == self.status.id => Poll::Status(Box::new(now)),
            Ok(_) | Err(CliError::Unreachable { closed: true, .. }) => {
                Poll::Ended(check_leave_succeeded(&self.status))
            }
            // The node may be busy migrating, and reply next time. Or it accepted the connection
            // and exited before reading: then the next poll finds the port closed.
            Err(CliError::Unreachable { .. } | CliError::NotANode { .. }) => Poll::Silence(None),
            Err(error) => Poll::Ended(Err(error)),
        }
    }

    fn post(&self, own_route: &str, relayed_route: &str, query: &[&str]) -> Result<(), CliError> {
        let post = |mut path: String, separator| {
            if !query.is_empty() {
                path.extend([separator, query.join("&").as_str()]);
            }
            http::post(&self.admin, &path, http::REQUEST_TIMEOUT)
        };
        match &self.relay {
            Some(relay) => retry(|| post(relay.path(relayed_route), "&")),
            None => post(own_route.to_owned(), "?"),
        }
    }
}

/// The node's status, and whether it has left and no longer runs.
fn fetch_status(admin: &Nodes, relay: Option<&Relay>) -> Result<(Status, bool), CliError> {
    match relay {
        Some(relay) => relay.fetch(admin),
        None => Ok((http::fetch(admin, "/v1/node")?, false)),
    }
}

/// The number of slots that the node has yet to hand over. Until its leave begins, these are
/// the slots that it leads.
pub(super) fn slots_left_to_hand_over(status: &Status) -> u32 {
    status.departure.as_ref().map_or_else(|| status.slots_led(), |departure| departure.slots_left)
}

/// The state that the queried node has in its own list of members.
fn own_state(status: &Status) -> Option<MemberState> {
    status.members.iter().find(|member| member.name == status.name).map(|member| member.state)
}

/// Whether the node's leave has ended, successfully or not.
fn has_finished(status: &Status) -> bool {
    match &status.departure {
        Some(departure) => departure.finished,
        None => own_state(status).is_some_and(MemberState::has_gone),
    }
}

pub(super) fn unconfirmed_leave_error(status: &Status) -> CliError {
    CliError::LeaveUnconfirmed { name: status.name.clone(), slots: slots_left_to_hand_over(status) }
}

/// Given the last status of a node that has finished or is gone, fails unless the node has handed
/// over all its slots and ended its membership.
fn check_leave_succeeded(status: &Status) -> Result<(), CliError> {
    let (name, slots) = (status.name.clone(), slots_left_to_hand_over(status));
    Err(match &status.departure {
        Some(departure) if !departure.finished => unconfirmed_leave_error(status),
        Some(departure) if departure.stays_member => CliError::StaysMember { name, slots },
        Some(_) if slots == 0 => return Ok(()),
        Some(departure) => match departure.slots_without_other_replica {
            0 => CliError::LeftEarly { name, slots },
            slots => CliError::NotHandedOver { name, slots },
        },
        // The node may exit before a poll has seen its leave.
        None if own_state(status) == Some(MemberState::Stopped) => {
            CliError::StaysMember { name, slots }
        }
        None if slots == 0 => return Ok(()),
        None if status.disk.is_some() => unconfirmed_leave_error(status),
        None => CliError::NotHandedOver { name, slots },
    })
}
