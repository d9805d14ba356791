//! W1 to W4, and the liveness of waiters. Every element has a unique number.

use std::collections::BTreeMap;
use std::time::Duration;

use piccolo_core::shard::DEADLINE;
use piccolo_schema::time::Moment;

use super::{Fate, Findings};
use crate::timeline::InstanceId;

/// What a blocking command does with the elements that it returns.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Effect {
    Remove,
    /// BLMOVE and XREADGROUP: the element stays in the destination, or pending.
    Claim,
    /// XREAD, of the entries after this element; `None` for `$`.
    Read(Option<usize>),
}

/// A blocking command.
#[derive(Clone, Debug)]
pub(crate) struct Wait {
    pub(crate) keys: Vec<&'static str>,
    pub(crate) effect: Effect,
    /// The most elements that it takes from a key.
    pub(crate) count: usize,
    pub(crate) timeout: Option<Duration>,
    pub(crate) sent_at: Moment,
    /// The client's node.
    pub(crate) node: InstanceId,
}

/// The state of a key while no command changes it.
#[derive(Debug, Default)]
pub(crate) struct Contents {
    /// The elements that a waiter could take.
    pub(crate) ready: Vec<usize>,
    /// The elements that were moved away or are pending, in the order of a stream.
    pub(crate) claimed: Vec<usize>,
}

/// By key.
pub(crate) type AllContents = BTreeMap<&'static str, Contents>;

#[derive(Debug)]
struct Element {
    key: &'static str,
    fate: Fate,
    sent_at: Moment,
    deliveries: Vec<Effect>,
}

/// A waiter that got no definite reply may have taken this many elements of a key.
#[derive(Debug)]
struct Unanswered {
    key: &'static str,
    wait: Wait,
    node_died_at: Option<Moment>,
}

/// The history of all elements.
#[derive(Debug, Default)]
pub(crate) struct Elements {
    all: Vec<Element>,
    unanswered: Vec<Unanswered>,
    deaths: BTreeMap<InstanceId, Moment>,
    /// The results of XREAD: the element before them if known, and the elements.
    reads: Vec<(Option<usize>, Vec<usize>)>,
}

impl Elements {
    /// Returns the number of a new element.
    pub(crate) fn add(&mut self, key: &'static str, sent_at: Moment) -> usize {
        self.all.push(Element { key, fate: Fate::Unknown, sent_at, deliveries: Vec::new() });
        self.all.len() - 1
    }

    pub(crate) fn on_pushed(&mut self, element: usize, fate: Fate) {
        self.all[element].fate = fate;
    }

    /// Records the elements that a waiter got from one key.
    pub(crate) fn on_delivered(&mut self, wait: &Wait, got: &[usize], findings: &mut Findings) {
        let is_awaited = |element: &usize| wait.keys.contains(&self.all[*element].key);
        findings.require(got.len() <= wait.count && got.iter().all(is_awaited), || {
            format!("W1: {wait:?} returned {got:?}")
        });
        if let Effect::Read(after) = wait.effect {
            findings.count("entries read by XREAD", got.len() as u64);
            return self.reads.push((after, got.to_vec()));
        }
        findings.count("elements delivered", got.len() as u64);
        for element in got {
            self.all[*element].deliveries.push(wait.effect);
        }
    }

    /// Records a waiter whose reply is `UNKNOWN`, or whose connection closed first.
    pub(crate) fn on_unanswered(&mut self, wait: &Wait) {
        let node_died_at = self.deaths.get(&wait.node).copied();
        let of_key = |key: &&'static str| Unanswered { key, wait: wait.clone(), node_died_at };
        self.unanswered.extend(wait.keys.iter().map(of_key));
    }

    pub(crate) fn on_node_died(&mut self, node: InstanceId, now: Moment) {
        self.deaths.insert(node, now);
        for unanswered in self.unanswered.iter_mut().filter(|it| it.wait.node == node) {
            unanswered.node_died_at = Some(now);
        }
    }

    /// Running nodes have put back what they popped in vain, so their later death excuses nothing.
    pub(crate) fn on_healed(&mut self) {
        self.unanswered.retain(|it| it.wait.effect != Effect::Remove || it.node_died_at.is_some());
    }

    /// Accounts for every element.
    pub(crate) fn check(&mut self, contents: &AllContents, findings: &mut Findings) {
        findings.count("W3: elements lost with their client's node", 0);
        let mut stored = vec![(0, 0); self.all.len()];
        for Contents { ready, claimed } in contents.values() {
            for element in ready {
                stored[*element].0 += 1;
            }
            for element in claimed {
                stored[*element].1 += 1;
            }
        }
        self.unanswered.sort_by_key(|it| it.node_died_at);
        for (number, (element, (ready, claimed))) in self.all.iter().zip(stored).enumerate() {
            let count = |effect| element.deliveries.iter().filter(|it| **it == effect).count();
            let (claims, copies) = (count(Effect::Claim), count(Effect::Remove) + ready + claimed);
            let state = || format!("{number} {element:?}, {ready} ready, {claimed} claimed");
            let mut is_excused = |effect| {
                let could_take = |it: &&mut Unanswered| {
                    // A take can reach its leader, or wait there, after its node has died.
                    let died_later =
                        it.node_died_at.is_some_and(|at| at + DEADLINE >= element.sent_at);
                    (it.key, it.wait.effect) == (element.key, effect)
                        && it.wait.count > 0
                        && (effect == Effect::Claim || died_later)
                };
                self.unanswered.iter_mut().find(could_take).map(|it| it.wait.count -= 1).is_some()
            };
            if copies > usize::from(element.fate != Fate::Refused) || claims > claimed {
                findings.violations.push(format!("W2: too many of element {}", state()));
            } else if claims < claimed && !is_excused(Effect::Claim) {
                findings.violations.push(format!("W1: no reply had element {}", state()));
            } else if copies == 0 && element.fate == Fate::Acknowledged {
                findings.require(is_excused(Effect::Remove), || format!("W2: lost {}", state()));
                findings.count("W3: elements lost with their client's node", 1);
            }
        }
        for (after, got) in &self.reads {
            let Contents { ready, claimed } = &contents[self.all[got[0]].key];
            let (stream, run) = ([&claimed[..], ready].concat(), [after.as_slice(), got].concat());
            findings.require(stream.windows(run.len()).any(|it| it == run), || {
                format!("W2: XREAD after {after:?} returned {got:?} of {stream:?}")
            });
        }
    }
}

/// W1: a waiter returns nothing only after its timeout, or after CLIENT UNBLOCK.
pub(crate) fn check_null(wait: &Wait, now: Moment, was_unblocked: bool, findings: &mut Findings) {
    let is_due = wait.timeout.is_some_and(|timeout| now.since(wait.sent_at) >= timeout);
    findings.count(if is_due { "waiters timed out" } else { "waiters unblocked" }, 1);
    findings.require(is_due || was_unblocked, || format!("W1: {wait:?} ended at {now:?}"));
}

/// W4: `served` has the arrival times of the waiters on one key, in the order of their replies.
/// A new leader takes the delay of a request for a later arrival, so a delay may change the order.
pub(crate) fn check_order(served: &[Moment], were_links_slow: bool, findings: &mut Findings) {
    if were_links_slow && !served.is_sorted() {
        return findings.count("W4: queues reordered by a stalled link", 1);
    }
    findings.count("W4: pairs of waiters in order", served.len().saturating_sub(1) as u64);
    findings.require(served.is_sorted(), || format!("W4: served in the order {served:?}"));
}

/// Liveness: nothing is ready for a waiter that is blocked in a healed cluster.
pub(crate) fn check_blocked(wait: &Wait, contents: &AllContents, findings: &mut Findings) {
    findings.count("blocked waiters inspected", 1);
    for Contents { ready, claimed } in wait.keys.iter().map(|key| &contents[key]) {
        let has_elements = match wait.effect {
            Effect::Read(after) => {
                after.is_some_and(|it| ready.last().or(claimed.last()) != Some(&it))
            }
            _ => !ready.is_empty(),
        };
        findings.require(!has_elements, || format!("liveness: {wait:?} is blocked by {ready:?}"));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NODE: InstanceId = InstanceId { host: 0, number: 1 };

    fn wait(effect: Effect) -> Wait {
        Wait { keys: vec!["k"], effect, count: 1, timeout: None, sent_at: Moment(0), node: NODE }
    }

    fn contents(ready: &[usize], claimed: &[usize]) -> AllContents {
        [("k", Contents { ready: ready.to_vec(), claimed: claimed.to_vec() })].into()
    }

    /// Judges the acknowledged elements 0, 1 and 2 after `events`.
    fn judge(at_end: &AllContents, events: impl Fn(&mut Elements, &mut Findings)) -> Findings {
        let (mut elements, mut findings) = (Elements::default(), Findings::default());
        for _ in 0..3 {
            let element = elements.add("k", Moment(1));
            elements.on_pushed(element, Fate::Acknowledged);
        }
        events(&mut elements, &mut findings);
        elements.check(at_end, &mut findings);
        findings
    }

    #[test]
    fn an_element_is_either_delivered_or_stored() {
        let pop = |all: &mut Elements, findings: &mut Findings| {
            all.on_delivered(&wait(Effect::Remove), &[0], findings);
        };
        assert!(judge(&contents(&[1, 2], &[]), pop).violations.is_empty());
        assert_eq!(judge(&contents(&[0, 1, 2], &[]), pop).broken(), ["W2"]);
        assert_eq!(judge(&contents(&[2], &[]), pop).broken(), ["W2"]);
        assert_eq!(judge(&contents(&[2], &[1]), pop).broken(), ["W1"]);
    }

    #[test]
    fn only_the_death_of_its_node_lets_a_waiter_lose_one_element() {
        let disconnect = |all: &mut Elements, _: &mut Findings| {
            all.on_unanswered(&wait(Effect::Remove));
        };
        let die = |all: &mut Elements, findings: &mut Findings| {
            disconnect(all, findings);
            all.on_node_died(NODE, Moment(2));
        };
        assert_eq!(judge(&contents(&[1, 2], &[]), disconnect).broken(), ["W2"]);
        assert!(judge(&contents(&[1, 2], &[]), die).violations.is_empty());
        assert_eq!(judge(&contents(&[2], &[]), die).broken(), ["W2"]);
    }

    #[test]
    fn xread_may_skip_no_entry() {
        let findings = judge(&contents(&[0, 1, 2], &[]), |all, findings| {
            all.on_delivered(&wait(Effect::Read(Some(0))), &[1], findings);
            all.on_delivered(&wait(Effect::Read(Some(0))), &[2], findings);
        });
        assert_eq!(findings.broken(), ["W2"]);
    }

    #[test]
    fn early_timeouts_overtaking_and_missed_wakes_are_violations() {
        let mut findings = Findings::default();
        check_null(&wait(Effect::Remove), Moment(9), false, &mut findings);
        check_order(&[Moment(2), Moment(1)], false, &mut findings);
        check_blocked(&wait(Effect::Remove), &contents(&[0], &[]), &mut findings);
        assert_eq!(findings.broken(), ["W1", "W4", "liveness"]);
    }
}
