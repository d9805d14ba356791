//! Members of releases before 0.7.0: the warning of a live one, and the refusal to join beside an
//! absent one. Gossip refuses a join beside a live one, and the shards refuse its links.

use std::time::Duration;

use piccolo_gossip::{Fatal, Member, State};
use piccolo_schema::features::{RELEASE_0_8, has};
use piccolo_schema::release::Release;
use piccolo_schema::time::Moment;

use super::retirement::is_absent;
use super::{NodeAction, NodeState, Outputs, Stop};

/// How long a joining node waits for the settings, which may show that the member is retired.
const RETIREMENTS_WAIT: Duration = Duration::from_secs(5);

/// When a joining node gives up, because an old member is absent.
#[derive(Debug, Default)]
pub(super) struct JoinRefusal(Option<Moment>);

impl JoinRefusal {
    /// Whether this joining node must not serve yet. Stops it if that lasts.
    pub(super) fn holds_back(
        &mut self,
        state: &NodeState,
        outputs: &mut Outputs,
        now: Moment,
    ) -> bool {
        let Some(member) = obeyed_absent_member(state) else {
            self.0 = None;
            return false;
        };
        if now >= *self.0.get_or_insert(now + RETIREMENTS_WAIT) {
            self.0 = Some(Moment::NEVER);
            let fatal = Fatal::AbsentOldMember { name: member.name.clone() };
            outputs.push(NodeAction::Stop(Stop::Fatal(fatal)));
        }
        true
    }
}

/// The names of the live members whose links this node refuses.
pub(super) fn live_names(state: &NodeState) -> Vec<String> {
    let old = state.members().filter(|it| it.state.is_live() && is_refused(state, it));
    old.map(|it| it.name.clone()).collect()
}

pub(super) fn warn_of_arrival(
    state: &NodeState,
    outputs: &mut Outputs,
    member: &Member,
    was: Option<State>,
) {
    let has_arrived = member.state.is_live() && !was.is_some_and(State::is_live);
    if has_arrived && is_refused(state, member) {
        outputs.push(NodeAction::Warn(format!(
            "{} runs a release before 0.7.0, so this node refuses its links: stop it, or restart \
             it with 0.7.0 or later and without --compatible-with",
            member.name
        )));
    }
}

fn is_refused(state: &NodeState, member: &Member) -> bool {
    state.gossip.refuses_old_members() && Release::is_too_old(member.features)
}

/// An old member that may return, if a member of 0.7.0 runs. That release then withholds the
/// requests that the old one lacks, and this one depends on them.
///
/// A roster does not count: after a stop of all nodes of an old release, each lists only old ones.
fn obeyed_absent_member(state: &NodeState) -> Option<&Member> {
    let me = state.gossip.me().id;
    let runs_0_7 = |it: &Member| {
        it.id != me
            && it.state.is_live()
            && !Release::is_too_old(it.features)
            && !has(it.features, RELEASE_0_8)
    };
    let may_return = |it: &&Member| is_absent(it) && !state.has_grace_expired_without_data(it);
    let mut absent = state.expected_members().filter(may_return);
    let old = absent.find(|it| is_refused(state, it) && !it.is_known_only_from_roster())?;
    state.members().any(runs_0_7).then_some(old)
}
