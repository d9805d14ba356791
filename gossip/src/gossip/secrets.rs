//! Giving a running cluster its first secret, or another one, by one rolling restart.
//!
//! A node that restarts with a new secret also accepts the one in its roster, and uses that towards
//! each member until the member has signed with the new one. Pings and joins are sent with both
//! signatures, so that two such nodes find each other. Once all members have signed, the node
//! *closes*: it accepts only the new secret. Its datagrams say so, and their receivers close too.

use piccolo_schema::features::RELEASE_0_8;
use piccolo_schema::ids::{ClusterId, NodeId};

use super::Gossip;
use crate::member::{Member, State};
use crate::protocol::auth::Keys;
use crate::protocol::credentials::Accepted;
use crate::protocol::keyring::{Keyring, Secret, Signature};

impl Gossip {
    /// Sets the cluster keys: the first key encrypts outgoing datagrams, and an incoming datagram
    /// must verify with any of them. `None` turns both off. Call it before [`Self::resume`].
    pub fn set_keys(&mut self, keys: Option<Keys>) {
        let keyring = match keys {
            Some(_) => Keyring { own: keys, ..self.keyring().clone() },
            None => Keyring::default(),
        };
        self.authenticator.set_keyring(keyring);
    }

    /// The secrets that this node accepts now.
    pub const fn keyring(&self) -> &Keyring {
        self.authenticator.keyring()
    }

    /// The members for which this node does not close: those that have not signed with its keys,
    /// and those that may return to release 0.7.0.
    pub fn members_delaying_secret(&self) -> impl Iterator<Item = &Member> {
        let has_keys = |it: &Member| it.id == self.id || self.authenticator.has_own_keys(it.id);
        self.table
            .iter()
            .filter(|it| it.is_name_reserved() && !self.table.retired.contains(&it.id))
            .filter(move |it| !has_keys(it) || !can_close(it))
    }

    /// What the roster stores. Release 0.7.0 would not keep it current.
    pub(super) fn secret_to_store(&self) -> Option<Secret> {
        can_close(self.me()).then(|| self.keyring().secret())
    }

    /// Also accepts what the previous instance has stored. Release 0.7.0 has stored nothing, and
    /// has demanded a key from a file, but no password.
    pub(super) fn resume_secret(&mut self, stored: Option<&Secret>) {
        let of_release = if self.has_password_keys() { Secret::Nothing } else { Secret::Unstored };
        self.accept_also(stored.unwrap_or(&of_release));
    }

    /// Opens a node without a roster that enters a cluster in which release 0.7.0 may run.
    pub(super) fn open_for_cluster(&mut self, cluster: ClusterId) {
        let may_have_released_members =
            cluster == self.pending_join.seed_checks.passed || !can_close(self.me());
        if self.is_new() && self.has_password_keys() && may_have_released_members {
            self.accept_also(&Secret::Nothing);
        }
    }

    /// Closes if no member delays that. A node that has just entered may not know all members.
    pub(super) fn close_if_possible(&mut self) {
        let is_alone = self.resumed_as_only_member && !self.has_seed_names;
        let knows_members =
            self.me().said != State::Joining && self.last_round_table_digest.is_none();
        if self.keyring().is_changing()
            && (is_alone || knows_members)
            && self.members_delaying_secret().next().is_none()
        {
            self.accept_also(&Secret::Unstored);
        }
    }

    /// Follows what a member has signed with this node's keys. Only a node that `was_new` before
    /// this datagram learns of a former secret.
    pub(super) fn follow_secret(&mut self, sender: NodeId, accepted: &Accepted, was_new: bool) {
        let is_listed = !self.cluster.is_some() || self.table.with_id(sender).is_some();
        match accepted {
            Accepted::Also(secret) if was_new => self.accept_also(secret),
            Accepted::OnlyOwn if is_listed && self.keyring().is_changing() => {
                self.accept_also(&Secret::Unstored);
            }
            Accepted::Also(_) | Accepted::OnlyOwn => {}
        }
    }

    /// What a member tells the nodes that have its keys.
    pub(super) fn accepted_to_send(&self) -> Option<Accepted> {
        let keyring = self.keyring();
        (self.cluster.is_some() && keyring.own.is_some()).then(|| {
            if keyring.is_changing() { Accepted::Also(keyring.secret()) } else { Accepted::OnlyOwn }
        })
    }

    /// The best signature that the receiver is known to accept.
    pub(super) fn signature_for(&self, receiver: NodeId) -> Signature {
        let keyring = self.keyring();
        let is_open = keyring.is_open || self.pending_join.seed_checks.passed.is_some();
        if !is_open && keyring.former.is_none() || self.authenticator.has_own_keys(receiver) {
            Signature::Own
        } else if is_open {
            Signature::Missing
        } else {
            Signature::Former
        }
    }

    /// Whether it is worth showing this node's keys to the receiver.
    pub(super) fn may_have_own_keys(&self, receiver: NodeId) -> bool {
        self.table.with_id(receiver).is_none_or(can_close)
    }

    pub(super) fn has_password_keys(&self) -> bool {
        self.keyring().own.as_ref().is_some_and(Keys::are_from_passwords)
    }

    /// Whether this node has no roster to resume.
    pub(super) fn is_new(&self) -> bool {
        self.pending_join.rejoin.is_none()
    }

    fn accept_also(&mut self, secret: &Secret) {
        self.authenticator.set_keyring(Keyring::replacing(self.keyring().own.clone(), secret));
    }
}

const fn can_close(member: &Member) -> bool {
    member.features & RELEASE_0_8 != 0
}
