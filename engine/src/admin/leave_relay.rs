//! The routes of `piccolo leave NAME`. This node makes the checks, and passes the request on to the
//! named member. The member's side is in `io::reactor::leave_relay`.

use std::time::Duration;

use hyper::{Request, StatusCode};
use piccolo_admin_api::Token;
use piccolo_admin_api::leave::{
    CANCEL_PATH, DEPARTURE_PATH, MemberDeparture, START_PATH, URGENT_QUERY,
};
use piccolo_admin_api::status::{LeaveProgress, MemberState, MemberStatus, Status};
use piccolo_gossip::{LeaveAction, LeaveAnswer, LeaveMessage, LeaveRequest, LeaveResult};
use piccolo_http::{percent, query};
use piccolo_schema::ids::NodeId;
use rand::TryRng as _;
use rand::rngs::SysRng;
use serde_json::json;
use tokio::sync::broadcast::Receiver;
use tokio::time::timeout;

use super::leave;
use super::reply::{Reply, json, problem};
use super::requests::{self, Requests};
use super::view::View;

/// A datagram may be lost, so a request is repeated after this time.
const RESEND_INTERVAL: Duration = Duration::from_millis(250);

/// How often a request is sent. All attempts end well within the command line's timeout.
const ATTEMPTS_MAX: usize = 12;

const NO_CLUSTER_MESSAGE: &str = "this node is in no cluster yet: ask a member";

const UNKNOWN_MESSAGE: &str = "is not a member: see the names in `piccolo members`; a node that \
    has left earlier may no longer be listed";

const DEAD_MESSAGE: &str = "is dead, and cannot hand over its slots: start it and repeat the \
    command; if it is gone, the others replace its replicas after --down-grace, or at once after \
    `piccolo remove`";

const STOPPED_MESSAGE: &str = "is stopped, and cannot hand over its slots: start it and repeat the \
    command; if it is gone, the others replace its replicas after --down-grace, or at once after \
    `piccolo remove`";

const RETIRED_MESSAGE: &str = "is retired, and has no slots to hand over: its machine may end";

const SILENT_MESSAGE: &str = "does not answer this node: see `piccolo members`, and repeat the \
    command, if need be at another node";

const DENIED_MESSAGE: &str = "has an admin token that this node lacks: give all nodes the same \
    --admin-token, or run `piccolo leave ADDR` with that member's admin address and token";

/// A request to one of these routes that has passed access control.
pub(super) struct NamedLeave<'a> {
    pub(super) action: LeaveAction,
    pub(super) query: Option<&'a str>,
    pub(super) view: &'a View,
    pub(super) requests: &'a Requests,
    pub(super) token: Option<Token>,
}

/// Why the member's state is not known.
enum Failure {
    Silent,
    Denied,
}

/// What the request asks of a member; `None` for any other route.
pub(super) fn action_of<B>(request: &Request<B>) -> Option<LeaveAction> {
    let is_watched = || query::parameter_values(request.uri().query(), "watch").eq(["leave"]);
    match (request.method().as_str(), request.uri().path()) {
        ("GET" | "HEAD", DEPARTURE_PATH) if is_watched() => Some(LeaveAction::Watch),
        ("GET" | "HEAD", DEPARTURE_PATH) => Some(LeaveAction::Query),
        ("POST", START_PATH) => Some(LeaveAction::Start),
        ("POST", CANCEL_PATH) => Some(LeaveAction::Cancel),
        _ => None,
    }
}

impl NamedLeave<'_> {
    pub(super) async fn answer(self) -> Reply {
        let status = &self.view.status();
        let member = match self.find_member(status) {
            Ok(member) => member,
            Err((code, detail)) => return problem(code, &detail),
        };
        if member.name == status.name {
            return self.answer_for_this_node(status, member);
        }
        match self.answer_from_state(status, member) {
            Some(reply) => reply,
            None => self.pass_on(status, member).await,
        }
    }

    fn find_member<'s>(
        &self,
        status: &'s Status,
    ) -> Result<&'s MemberStatus, (StatusCode, String)> {
        let names: Vec<_> = query::parameter_values(self.query, "name").collect();
        let [encoded] = names[..] else {
            return Err((StatusCode::BAD_REQUEST, "name one member: add ?name=NAME".into()));
        };
        if status.cluster.is_none() {
            return Err((StatusCode::SERVICE_UNAVAILABLE, NO_CLUSTER_MESSAGE.into()));
        }
        let name = percent::decode(encoded.as_bytes()).unwrap_or(encoded.as_bytes().into());
        status.members.iter().find(|it| it.name.as_bytes() == &*name).ok_or_else(|| {
            (StatusCode::BAD_REQUEST, format!("{} {UNKNOWN_MESSAGE}", name.escape_ascii()))
        })
    }

    fn answer_for_this_node(&self, status: &Status, member: &MemberStatus) -> Reply {
        let Self { action, query, view, requests, .. } = *self;
        if action == LeaveAction::Watch {
            view.record_leave_status_poll(status);
        }
        match action {
            LeaveAction::Start => leave::start(query, status, &view.diagnostics(), requests),
            LeaveAction::Cancel => leave::cancel(status, requests),
            _ => departure_reply(status, member, status.departure.clone()),
        }
    }

    /// The reply if the member cannot be asked, or need not be.
    fn answer_from_state(&self, status: &Status, member: &MemberStatus) -> Option<Reply> {
        let refuse = |why: &str| problem(StatusCode::CONFLICT, &format!("{} {why}", member.name));
        Some(match (member.state, self.action) {
            (MemberState::Dead, LeaveAction::Watch) | (MemberState::Left, LeaveAction::Query) => {
                departure_reply(status, member, None)
            }
            // A node that has departed waits to send the outcome.
            (MemberState::Left | MemberState::Stopped, LeaveAction::Watch) => return None,
            (MemberState::Left, LeaveAction::Start) => {
                json(StatusCode::ACCEPTED, &json!({ "leaving": member.name }))
            }
            (MemberState::Left, _) => refuse("has left already: start it again to have it join"),
            (MemberState::Stopped, LeaveAction::Cancel) => refuse("is stopped: start it again"),
            (MemberState::Dead, LeaveAction::Cancel) => refuse("is dead: start it again"),
            _ if self.is_retired(member) => refuse(RETIRED_MESSAGE),
            (MemberState::Stopped, _) => refuse(STOPPED_MESSAGE),
            (MemberState::Dead, _) => refuse(DEAD_MESSAGE),
            _ => return None,
        })
    }

    fn is_retired(&self, member: &MemberStatus) -> bool {
        self.view.diagnostics().member_details.get(&member.name).is_some_and(|it| it.retired)
    }

    async fn pass_on(&self, status: &Status, member: &MemberStatus) -> Reply {
        let mut accepted = json!({ "leaving": member.name });
        if self.action == LeaveAction::Start && member.state != MemberState::Leaving {
            match leave::check(&member.name, self.query, status, &self.view.diagnostics()) {
                Ok(body) => accepted = body,
                Err(reason) => return problem(StatusCode::CONFLICT, &reason),
            }
        }
        let refuse = |code, why: &str| problem(code, &format!("{} {why}", member.name));
        match (self.ask(member).await, self.action) {
            (Ok(_), LeaveAction::Start) => json(StatusCode::ACCEPTED, &accepted),
            (Ok(None), LeaveAction::Cancel) => {
                json(StatusCode::ACCEPTED, &json!({ "staying": member.name }))
            }
            (Ok(Some(_)), LeaveAction::Cancel) => {
                refuse(StatusCode::CONFLICT, leave::CANNOT_CANCEL_MESSAGE)
            }
            (Ok(departure), _) => departure_reply(status, member, departure),
            (Err(Failure::Denied), _) => refuse(StatusCode::FORBIDDEN, DENIED_MESSAGE),
            (Err(Failure::Silent), _) if member.state.has_gone() => {
                departure_reply(status, member, None)
            }
            (Err(Failure::Silent), _) => refuse(StatusCode::SERVICE_UNAVAILABLE, SILENT_MESSAGE),
        }
    }

    /// Sends the request until the member has handled it. Returns the progress of its leave.
    async fn ask(&self, member: &MemberStatus) -> Result<Option<LeaveProgress>, Failure> {
        let to = NodeId(u128::from_str_radix(&member.id, 16).map_err(|_| Failure::Silent)?);
        let number = SysRng.try_next_u64().map_err(|_| Failure::Silent)?;
        let mut answers = self.requests.subscribe_to_leave_answers();
        let is_urgent = self.action == LeaveAction::Start && leave::has(self.query, URGENT_QUERY);
        let action = if is_urgent { LeaveAction::StartUrgent } else { self.action };
        let mut request = LeaveRequest { number, action, change_count: 0, proof: Vec::new() };
        for _ in 0..ATTEMPTS_MAX {
            if let Some(token) = &self.token {
                request.sign(token.secret(), to);
            }
            let message = LeaveMessage::Request(request.clone());
            // A full queue counts as a lost datagram.
            drop(self.requests.push(requests::Request::SendLeaveMessage(to, message)));
            let Ok(answer) = timeout(RESEND_INTERVAL, next_answer(&mut answers, to, number)).await
            else {
                continue;
            };
            match answer.result {
                LeaveResult::Done => return Ok(progress_of(answer)),
                LeaveResult::Stale => request.change_count = answer.change_count,
                LeaveResult::Denied => return Err(Failure::Denied),
            }
        }
        Err(Failure::Silent)
    }
}

async fn next_answer(
    answers: &mut Receiver<(NodeId, LeaveAnswer)>,
    from: NodeId,
    number: u64,
) -> LeaveAnswer {
    loop {
        // The sender outlives the request, so an error only means that answers were skipped.
        if let Ok((sender, answer)) = answers.recv().await
            && (sender, answer.number) == (from, number)
        {
            return answer;
        }
    }
}

fn progress_of(answer: LeaveAnswer) -> Option<LeaveProgress> {
    answer.is_leaving.then_some(LeaveProgress {
        slots_left: answer.slots_left,
        slots_without_other_replica: answer.slots_without_other_replica,
        stays_member: answer.stays_member,
        finished: answer.is_finished,
        blocked_because: answer.blocked_because,
    })
}

fn departure_reply(
    status: &Status,
    member: &MemberStatus,
    departure: Option<LeaveProgress>,
) -> Reply {
    let health = status.nodes.iter().find(|node| node.name == member.name);
    let reply = MemberDeparture {
        cluster: status.cluster.clone().unwrap_or_default(),
        seen_by: status.name.clone(),
        name: member.name.clone(),
        id: member.id.clone(),
        state: member.state,
        departure,
        slots_led: health.map_or(0, |node| node.slots_led),
        moves: health.map(|node| node.moves).unwrap_or_default(),
    };
    json(StatusCode::OK, &reply)
}
