//! The comparison of the passwords that nodes accept from clients. Between nodes without keys, it
//! keeps a new node out of a cluster that it was not meant for. That prevents accidents only: a
//! node that sends no proofs is admitted.

use std::net::SocketAddr;

use piccolo_schema::features::KEPT_DIRECTORY;
use piccolo_schema::ids::NodeId;

use super::Gossip;
use crate::member::{Member, State};
use crate::mismatch::PasswordMatch;
use crate::protocol::credentials::{PasswordKeys, PasswordProofs};
use crate::protocol::message::{Body, Message};

impl Gossip {
    /// Sets the SHA-256 of the passwords that this node accepts from clients, and of those that
    /// show that a newcomer belongs to its cluster. Call this before any input, and on each change.
    pub fn set_passwords(&mut self, current: &[[u8; 32]], for_joins: &[[u8; 32]]) {
        let passwords = self.passwords.get_or_insert_default();
        passwords.current = PasswordKeys::new(current);
        passwords.for_joins = PasswordKeys::new(for_joins);
        passwords.matches.clear();
    }

    /// This node and the live members that have told it, each with how its passwords compare.
    pub fn password_matches(&self) -> impl Iterator<Item = (&Member, PasswordMatch)> {
        let live = self.table.iter().filter(|member| member.state.is_live());
        live.filter_map(|member| {
            let passwords = self.passwords.as_ref()?;
            let found = if member.id != self.id {
                *passwords.matches.get(&member.id)?
            } else if passwords.current.is_empty() {
                PasswordMatch::Missing
            } else {
                PasswordMatch::Compatible
            };
            Some((member, found))
        })
    }

    /// The proofs for a join, or for a probe between members. Each allows guessing, so no other
    /// message has any.
    pub(super) fn proofs_to_send(&mut self, to: NodeId, body: &Body) -> Option<PasswordProofs> {
        let is_join = match body {
            Body::Join(_) if !self.authenticator.has_keys() && !self.has_kept_directory() => true,
            Body::Ping(_) | Body::Ack { .. } if self.compares_passwords_with(to) => false,
            _ => return None,
        };
        let passwords = self.passwords.as_mut()?;
        passwords.salt += 1;
        let keys = if is_join { &passwords.for_joins } else { &passwords.current };
        Some(keys.prove(self.id, passwords.salt))
    }

    /// The proofs in one join of a [seed check](crate::seed_checks). Wrong ones are those for
    /// another salt, which nobody without the password can tell.
    pub(super) fn proofs_for_check(
        &self,
        sender: NodeId,
        are_right: bool,
    ) -> Option<PasswordProofs> {
        let proofs = self.passwords.as_ref()?.for_joins.prove(sender, u64::from(!are_right));
        Some(PasswordProofs { salt: 0, ..proofs })
    }

    /// Whether the message is the join of a node with a new name that shares no password with this
    /// node.
    pub(super) fn is_join_with_other_passwords(&self, message: &Message) -> bool {
        let (Body::Join(_), Some(proofs), Some(passwords)) =
            (&message.body, &message.credentials.proofs, &self.passwords)
        else {
            return false;
        };
        let name = &message.from_name;
        let mut roster = self.pending_join.rejoin.iter().flat_map(|it| it.roster.expected());
        // A default name may be an address, which the next machine gets too.
        let may_be_reused = |it: &Member| {
            name.parse::<SocketAddr>().is_ok()
                && (it.state == State::Dead || self.table.retired.contains(&it.id))
        };
        let is_member = self.cluster.is_some()
            && self.table.get(name).is_some_and(|it| it.is_name_reserved() && !may_be_reused(it))
            || roster.any(|listed| listed.name == *name);
        !is_member && passwords.for_joins.conflict_with(message.from, proofs)
    }

    /// Records how the passwords in a member's probe compare with this node's.
    pub(super) fn compare_passwords(&mut self, sender: NodeId, proofs: &PasswordProofs) {
        let is_compared = self.compares_passwords_with(sender);
        let Some(passwords) = self.passwords.as_mut().filter(|_| is_compared) else { return };
        let found = if proofs.tags.is_empty() {
            PasswordMatch::Missing
        } else if passwords.current.conflict_with(sender, proofs) {
            PasswordMatch::Different
        } else {
            PasswordMatch::Compatible
        };
        if passwords.matches.insert(sender, found).is_none() {
            passwords.matches.retain(|id, _| self.table.with_id(*id).is_some());
        }
    }

    /// A joining node may lack the cluster's users, and a silent member's address may be reused.
    fn compares_passwords_with(&self, id: NodeId) -> bool {
        let compares = |it: &Member| it.state == State::Alive;
        compares(self.me()) && self.table.with_id(id).is_some_and(compares)
    }

    /// Such a node is a member already, and joins no other cluster than that of its roster.
    fn has_kept_directory(&self) -> bool {
        self.me().features & KEPT_DIRECTORY != 0
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::gossip::tests::bootstrap_node;
    use crate::protocol::message::Join;

    #[test]
    fn no_two_joins_have_the_same_proof() {
        let (mut gossip, join) = (bootstrap_node("me"), Body::Join(Join::default()));
        gossip.set_passwords(&[], &[[7; 32]]);
        let [first, second] = [(); 2].map(|()| gossip.proofs_to_send(NodeId::NONE, &join).unwrap());
        assert_ne!(first.tags, second.tags);
    }
}
