//! Name conflict checks: a newcomer at another address wants the name of a live member. The name's
//! holder is probed directly and indirectly. If it replies, the newcomer is refused; if not, the
//! holder is declared dead and the newcomer is admitted.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use piccolo_schema::ids::NodeId;
use piccolo_schema::time::Moment;

use crate::gossip::Gossip;
use crate::member::{Member, State};
use crate::protocol::message::Refusal;
use crate::timers::Timer;

/// Maximum number of concurrent checks. Further newcomers have to retry.
pub(crate) const NAME_CHECKS_MAX: usize = 64;

/// How many times the holder is probed during one check.
const PROBES_PER_CHECK: u32 = 5;

/// The checks in progress, by the newcomer's id.
#[derive(Clone, Debug, Default)]
pub(crate) struct NameChecks {
    running: BTreeMap<NodeId, NameCheck>,
}

#[derive(Clone, Debug)]
struct NameCheck {
    newcomer: Member,
    from: SocketAddr,
    incumbent: NodeId,
    began: Moment,
    /// When the newcomer last sent a join. It keeps retrying as long as it runs.
    last_join: Moment,
    /// When to probe the incumbent again, or to declare it dead.
    next: Moment,
    probes_sent: u32,
}

impl NameChecks {
    #[cfg(test)]
    pub(crate) fn len(&self) -> usize {
        self.running.len()
    }

    pub(crate) fn end(&mut self, newcomer: NodeId) {
        self.running.remove(&newcomer);
    }

    fn next(&self) -> Moment {
        self.running.values().map(|check| check.next).min().unwrap_or(Moment::NEVER)
    }

    /// The newcomer of a check whose next step is due.
    fn due(&mut self, now: Moment) -> Option<NodeId> {
        let due = self.running.iter().find(|(_, check)| check.next <= now);
        due.map(|(newcomer, _)| *newcomer)
    }
}

impl Gossip {
    /// Starts a check of the name's holder, unless one is in progress for this newcomer.
    pub(crate) fn start_name_check(
        &mut self,
        now: Moment,
        incumbent: NodeId,
        newcomer: Member,
        from: SocketAddr,
    ) {
        let running = &mut self.name_checks.running;
        let id = newcomer.id;
        if let Some(check) = running.get_mut(&id) {
            check.last_join = now;
            return;
        }
        if running.len() >= NAME_CHECKS_MAX {
            return;
        }
        let (began, last_join, next) = (now, now, now);
        let check = NameCheck { newcomer, from, incumbent, began, last_join, next, probes_sent: 0 };
        running.insert(id, check);
        self.advance_name_checks(now);
    }

    /// Runs the next step of every check that is due.
    pub(crate) fn advance_name_checks(&mut self, now: Moment) {
        let pause = self.config.name_trial / PROBES_PER_CHECK;
        while let Some(newcomer) = self.name_checks.due(now) {
            let Some(check) = self.name_checks.running.get_mut(&newcomer) else { break };
            let holder = self.table.get(&check.newcomer.name);
            let holder = holder.filter(|m| m.id == check.incumbent && m.state.is_live());
            let Some(holder) = holder.cloned() else {
                // The holder has died in the meantime, or another instance has the name.
                self.name_checks.end(newcomer);
                continue;
            };
            if check.probes_sent < PROBES_PER_CHECK {
                check.probes_sent += 1;
                check.next = now + pause;
                self.ping_with_helpers(now, holder.peer, holder.id);
            } else {
                self.replace_name_holder(now, newcomer, holder);
            }
        }
        self.timers.set(Timer::NameCheck, self.name_checks.next());
    }

    /// Declares the unresponsive holder dead, and admits the newcomer.
    fn replace_name_holder(&mut self, now: Moment, newcomer: NodeId, holder: Member) {
        let Some(check) = self.name_checks.running.remove(&newcomer) else { return };
        // A newcomer that has stopped retrying is gone, and gets no name. A running one retries
        // every `join_retry` with 10 % of jitter, and its datagrams may be delayed.
        if now.since(check.last_join) > self.config.join_retry * 5 / 4 {
            return;
        }
        self.stats.deaths += 1;
        self.apply_update(now, Member { state: State::Dead, ..holder });
        // If the newcomer cannot be admitted after all, it retries and gets the reason.
        drop(self.admit(now, check.from, check.newcomer));
    }

    /// Handles the holder's ack to a ping sent at `pinged_at`: refuses the newcomers whose checks
    /// had started by then. An ack to an earlier ping may predate the holder's death.
    pub(crate) fn refuse_name_conflicts(&mut self, holder: NodeId, pinged_at: Moment) {
        if self.name_checks.running.is_empty() {
            return;
        }
        let Some(by) = self.table.with_id(holder).map(|member| member.peer) else { return };
        let lost = self.name_checks.running.iter();
        let lost = lost.filter(|(_, t)| t.incumbent == holder && t.began <= pinged_at);
        let lost: Vec<_> = lost.map(|(newcomer, check)| (*newcomer, check.from)).collect();
        for (newcomer, to) in lost {
            self.name_checks.end(newcomer);
            self.refuse(to, newcomer, Refusal::NameTaken(by));
        }
    }
}
