//! What a datagram says about its sender's cluster name, passwords and keys.

use piccolo_schema::gossip_capnp::datagram;
use piccolo_schema::ids::NodeId;
use ring::hmac;

use super::auth::Keys;
use super::keyring::Secret;
use super::reject::Malformed;
use super::wire::{read_id, read_name, write_id};

/// Maximum number of passwords that one datagram proves.
pub(crate) const PROOFS_MAX: usize = 8;

/// Keeps a proof from being valid for any other use of the same hash.
const PROOF_LABEL: &[u8] = b"piccolo password proof";

/// The optional parts of a datagram by which nodes of different clusters tell each other apart.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Credentials {
    pub(crate) name: Option<ClusterName>,
    /// `None` if the sender does not tell; without tags if it has no password.
    pub(crate) proofs: Option<PasswordProofs>,
    /// Only from a member, and only in a datagram that it has encrypted with its own keys.
    pub(crate) accepted: Option<Accepted>,
}

/// The secrets that a member accepts.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Accepted {
    OnlyOwn,
    Also(Secret),
}

/// A cluster name, and a node that was started with it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct ClusterName {
    pub(crate) text: String,
    pub(crate) named_by: NodeId,
}

/// Lets the receiver test whether it has one of the sender's passwords.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct PasswordProofs {
    pub(crate) salt: u64,
    pub(crate) tags: Vec<u64>,
}

/// Passwords, as the keys of their proofs.
#[derive(Clone, Debug, Default)]
pub(crate) struct PasswordKeys(Vec<hmac::Key>);

impl Credentials {
    pub(super) fn write(&self, mut to: datagram::Builder<'_>, sender: NodeId) {
        if let Some(ClusterName { text, named_by }) = &self.name {
            to.set_cluster_name(text.as_str());
            if *named_by != sender {
                write_id(to.reborrow().init_named_by(), named_by.0);
            }
        }
        match &self.accepted {
            Some(Accepted::OnlyOwn | Accepted::Also(Secret::Unstored)) => to.set_closed(true),
            Some(Accepted::Also(Secret::Nothing)) => to.set_former_key(&[]),
            Some(Accepted::Also(Secret::Password(key))) => to.set_former_key(&key.first_bytes()),
            None => {}
        }
        if let Some(PasswordProofs { salt, tags }) = &self.proofs {
            let mut to = to.init_passwords();
            to.set_salt(*salt);
            let mut list = to.init_tags(tags.len() as u32);
            (0..).zip(tags).for_each(|(index, tag)| list.set(index, *tag));
        }
    }

    pub(super) fn read(from: datagram::Reader<'_>, sender: NodeId) -> Result<Self, Malformed> {
        let mut credentials = Self::default();
        if from.has_cluster_name() {
            let named_by = NodeId(read_id(from.get_named_by()?));
            let named_by = if named_by.is_some() { named_by } else { sender };
            let text = read_name(from.get_cluster_name()?)?;
            credentials.name = Some(ClusterName { text, named_by });
        }
        if from.has_passwords() {
            let proofs = from.get_passwords()?;
            let tags = proofs.get_tags()?.iter().take(PROOFS_MAX).collect();
            credentials.proofs = Some(PasswordProofs { salt: proofs.get_salt(), tags });
        }
        if from.get_closed() {
            credentials.accepted = Some(Accepted::OnlyOwn);
        } else if from.has_former_key() {
            let secret = match from.get_former_key()? {
                [] => Secret::Nothing,
                key => Secret::Password(Keys::from_bytes(
                    key.try_into().map_err(|_| Malformed::Encoding)?,
                )),
            };
            credentials.accepted = Some(Accepted::Also(secret));
        }
        Ok(credentials)
    }
}

impl PasswordKeys {
    /// `hashes` are the passwords' SHA-256.
    pub(crate) fn new(hashes: &[[u8; 32]]) -> Self {
        Self(hashes.iter().map(|hash| hmac::Key::new(hmac::HMAC_SHA256, hash)).collect())
    }

    pub(crate) const fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The proofs of the first [`PROOFS_MAX`] passwords.
    pub(crate) fn prove(&self, sender: NodeId, salt: u64) -> PasswordProofs {
        PasswordProofs { salt, tags: self.tags(sender, salt).take(PROOFS_MAX).collect() }
    }

    /// Whether both sides have passwords, and share none.
    pub(crate) fn conflict_with(&self, sender: NodeId, proofs: &PasswordProofs) -> bool {
        !self.is_empty()
            && !proofs.tags.is_empty()
            && !self.tags(sender, proofs.salt).any(|tag| proofs.tags.contains(&tag))
    }

    fn tags(&self, sender: NodeId, salt: u64) -> impl Iterator<Item = u64> {
        let input = [PROOF_LABEL, &sender.0.to_le_bytes(), &salt.to_le_bytes()].concat();
        self.0.iter().map(move |key| {
            let tag = hmac::sign(key, &input);
            tag.as_ref().iter().take(8).fold(0, |word, byte| word << 8 | u64::from(*byte))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_proof_holds_only_for_its_sender_and_salt() {
        let keys = PasswordKeys::new(&[[7; 32]]);
        let proofs = keys.prove(NodeId(1), 5);
        assert!(!keys.conflict_with(NodeId(1), &proofs));
        assert!(keys.conflict_with(NodeId(2), &proofs));
        assert!(keys.conflict_with(NodeId(1), &PasswordProofs { salt: 6, ..proofs }));
    }

    #[test]
    fn any_number_of_passwords_is_tested_but_few_are_proved() {
        let many = PasswordKeys::new(&(0..20).map(|byte| [byte; 32]).collect::<Vec<_>>());
        assert_eq!(many.prove(NodeId(1), 5).tags.len(), PROOFS_MAX);
        let last = PasswordKeys::new(&[[19; 32]]).prove(NodeId(1), 5);
        assert!(!many.conflict_with(NodeId(1), &last));
    }
}
