//! The secrets that a node accepts from other nodes: its own, and during a change the former one.

use super::auth::Keys;

/// What a cluster demands of its members. A node stores this, so that it can still reach them after
/// a restart with a new secret.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Secret {
    /// Any node may join.
    Nothing,
    /// The key that is derived from a password.
    Password(Keys),
    /// A secret that is not stored, such as a key from a file.
    Unstored,
}

/// With which secret a datagram or a link is authenticated.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Signature {
    /// With none.
    #[default]
    Missing,
    /// With the key that the cluster is replacing.
    Former,
    /// With one of the node's own keys.
    Own,
}

/// A node's keys, and what else it accepts until all members have them.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Keyring {
    /// Without them, the node accepts every sender.
    pub own: Option<Keys>,
    /// The key of the password that `own` replaces.
    pub former: Option<Keys>,
    /// The cluster has had no secret before `own`, so some members cannot sign yet.
    pub is_open: bool,
}

impl Keyring {
    /// Accepts nothing but `own`.
    pub const fn new(own: Option<Keys>) -> Self {
        Self { own, former: None, is_open: false }
    }

    /// Also accepts `secret`, which the other members may still use.
    pub(crate) fn replacing(own: Option<Keys>, secret: &Secret) -> Self {
        match (own, secret) {
            (Some(own), Secret::Password(former)) if own.first() != *former => {
                Self { own: Some(own), former: Some(former.clone()), is_open: false }
            }
            (own @ Some(_), Secret::Nothing) => Self { own, former: None, is_open: true },
            (own, _) => Self::new(own),
        }
    }

    /// The weakest secret that it accepts.
    pub(crate) fn secret(&self) -> Secret {
        match self.former.as_ref().or(self.own.as_ref()).filter(|_| !self.is_open) {
            None => Secret::Nothing,
            Some(keys) if keys.are_from_passwords() => Secret::Password(keys.first()),
            Some(_) => Secret::Unstored,
        }
    }

    /// Whether it accepts more than its own keys.
    pub const fn is_changing(&self) -> bool {
        self.is_open || self.former.is_some()
    }

    /// Whether a sender with this signature is admitted.
    pub const fn accepts(&self, signature: Signature) -> bool {
        match signature {
            Signature::Missing => self.is_open || self.own.is_none(),
            Signature::Former => self.former.is_some(),
            Signature::Own => true,
        }
    }

    /// Whether a link that `earlier` has admitted with `signature` must end now. The former
    /// password may live on as the alternate one.
    pub fn revokes(&self, earlier: &Self, signature: Signature) -> bool {
        let both = self.own.as_ref().zip(earlier.former.as_ref());
        let is_alternate = both.is_some_and(|(own, former)| own.contain(former));
        earlier.accepts(signature)
            && !self.accepts(signature)
            && !(signature == Signature::Former && is_alternate)
    }

    /// The keys that make this signature.
    pub const fn keys(&self, signature: Signature) -> Option<&Keys> {
        match signature {
            Signature::Missing => None,
            Signature::Former => self.former.as_ref(),
            Signature::Own => self.own.as_ref(),
        }
    }

    /// The signature that `mac` is. The former key is tried first, because a node that signs with
    /// it may lack the new one.
    pub fn verify(&self, purpose: u8, message: &[u8], mac: &[u8]) -> Signature {
        let matches =
            |it: &Signature| self.keys(*it).is_some_and(|keys| keys.verify(purpose, message, mac));
        [Signature::Former, Signature::Own].into_iter().find(matches).unwrap_or_default()
    }
}
