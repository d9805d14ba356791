//! The retransmit queue: which updates still have to be disseminated, and to which members. The
//! protocol steps are in `gossip/dissemination.rs`.

use std::collections::BTreeMap;

use piccolo_schema::ids::NodeId;

/// Updates considered for one datagram: more than can fit.
const UPDATES_PER_DATAGRAM_MAX: usize = 24;

/// Maximum number of recipients remembered per update. Beyond that, some may get it twice.
const RECIPIENTS_MAX: usize = 64;

/// The names of the members whose latest update is still to be gossiped, with its send count and
/// recipients. The update itself is read from the table at the time of sending.
#[derive(Clone, Debug, Default)]
pub(crate) struct RetransmitQueue {
    /// The updates, keyed by send count and member name, so that the least sent goes first.
    queue: BTreeMap<(u32, String), QueuedUpdate>,
    /// The send count, by name.
    send_counts_by_name: BTreeMap<String, u32>,
}

/// News about one member that is still being gossiped.
#[derive(Clone, Debug, Default)]
struct QueuedUpdate {
    /// Members that already have the update: they sent it to us, or we sent it to them. Every
    /// member gets it once before any gets it twice, so that chance leaves out no member of a small
    /// cluster.
    recipients: Vec<NodeId>,
}

impl QueuedUpdate {
    fn is_unsent_to(&self, id: NodeId) -> bool {
        !self.recipients.contains(&id)
    }
}

impl RetransmitQueue {
    /// Queues an update about a member, replacing any older one. `sender` already has it.
    pub(crate) fn add(&mut self, name: &str, sender: NodeId) {
        if let Some(sends) = self.send_counts_by_name.insert(name.to_owned(), 0) {
            self.queue.remove(&(sends, name.to_owned()));
        }
        self.queue.insert((0, name.to_owned()), QueuedUpdate { recipients: vec![sender] });
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.queue.is_empty()
    }

    pub(crate) fn clear(&mut self) {
        self.queue.clear();
        self.send_counts_by_name.clear();
    }

    /// Records that `id` already has the update about a member.
    pub(crate) fn mark_known_to(&mut self, name: &str, id: NodeId) {
        let Some(sends) = self.send_counts_by_name.get(name) else { return };
        if let Some(queued) = self.queue.get_mut(&(*sends, name.to_owned()))
            && queued.recipients.len() < RECIPIENTS_MAX
            && queued.is_unsent_to(id)
        {
            queued.recipients.push(id);
        }
    }

    /// Whether any queued update is not yet known to have reached `id`.
    pub(crate) fn is_unsent_to(&self, id: NodeId) -> bool {
        self.queue.values().any(|queued| queued.is_unsent_to(id))
    }

    /// Names whose updates `id` lacks: `first` if it is among them, then the least sent.
    pub(crate) fn pending_for(&self, id: NodeId, first: &str) -> Vec<String> {
        let key = self.send_counts_by_name.get(first).map(|sends| (*sends, first.to_owned()));
        let first = key.and_then(|key| self.queue.get_key_value(&key));
        let others =
            self.queue.iter().filter(|(key, _)| first.is_none_or(|(first, _)| first != *key));
        let pending = first.into_iter().chain(others).filter(|(_, queued)| queued.is_unsent_to(id));
        pending.take(UPDATES_PER_DATAGRAM_MAX).map(|((_, name), _)| name.clone()).collect()
    }

    /// Records a send, and drops the update once it has been sent `sends_max` times.
    pub(crate) fn record_send(&mut self, name: &str, to: NodeId, sends_max: u32) {
        self.mark_known_to(name, to);
        let Some(sends) = self.send_counts_by_name.get_mut(name) else { return };
        let Some(queued) = self.queue.remove(&(*sends, name.to_owned())) else { return };
        *sends += 1;
        if *sends >= sends_max {
            self.send_counts_by_name.remove(name);
        } else {
            self.queue.insert((*sends, name.to_owned()), queued);
        }
    }

    /// Called when every member has had the updates once: resends those that are still queued, in
    /// case they were lost.
    pub(crate) fn reset_recipients(&mut self) {
        for queued in self.queue.values_mut() {
            queued.recipients.clear();
        }
    }
}

/// How many times an update is sent in a cluster of this size.
pub(crate) fn sends_max(multiplier: u32, members: usize) -> u32 {
    multiplier * (members as f64 + 1.0).log10().ceil().max(1.0) as u32
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn updates_are_sent_a_bounded_number_of_times_least_sent_first() {
        assert_eq!([1, 9, 10, 99, 100].map(|n| sends_max(4, n)), [4, 4, 8, 8, 12]);
        let (a, b, c) = (NodeId(1), NodeId(2), NodeId(3));
        let mut retransmits = RetransmitQueue::default();
        retransmits.add("x", a);
        retransmits.add("y", a);
        assert!(!retransmits.is_unsent_to(a) && retransmits.is_unsent_to(b));
        retransmits.record_send("x", b, 2);
        assert_eq!(
            (retransmits.pending_for(b, "x"), retransmits.pending_for(c, "")),
            (vec!["y".into()], ["y", "x"].map(String::from).to_vec())
        );
        assert_eq!(retransmits.pending_for(c, "x"), ["x", "y"]);
        retransmits.record_send("x", c, 2);
        retransmits.record_send("y", b, 3);
        retransmits.mark_known_to("y", c);
        assert!(!retransmits.is_unsent_to(b) && !retransmits.is_unsent_to(c));
        retransmits.reset_recipients();
        assert_eq!(retransmits.pending_for(c, ""), ["y"]);
    }
}
