//! Passwords, which are kept only as hashes.

use std::fmt;

use ring::digest::{SHA256, digest};
use subtle::ConstantTimeEq;

use super::RuleError;

/// The rule that stands for the node's `requirepass` in the stored text of the default user.
pub(super) const NODE_PASSWORD_RULE: &[u8] = b"requirepass";

/// A SHA-256 hash. Redis' rules and ACL files have it in lowercase hexadecimal.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Sha256([u8; 32]);

impl Sha256 {
    /// The hash of `bytes`.
    pub fn of(bytes: &[u8]) -> Self {
        Self(digest(&SHA256, bytes).as_ref().try_into().expect("SHA-256 has 32 bytes"))
    }

    /// Parses 64 lowercase hexadecimal digits.
    pub fn parse(hex: &[u8]) -> Option<Self> {
        let digit = |byte| b"0123456789abcdef".iter().position(|it| *it == byte);
        let (pairs, []) = hex.as_chunks() else { return None };
        let bytes = pairs.iter().map(|[high, low]| Some((digit(*high)? * 16 + digit(*low)?) as u8));
        bytes.collect::<Option<Vec<u8>>>()?.try_into().ok().map(Self)
    }
}

impl fmt::Display for Sha256 {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|byte| write!(f, "{byte:02x}"))
    }
}

/// The passwords with which a user can log in.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub enum Passwords {
    /// Any password, or none (`nopass`).
    #[default]
    Any,
    /// Only the passwords with these hashes.
    Only(Vec<Sha256>),
}

impl Passwords {
    /// No password is right.
    pub const NONE: Self = Self::Only(Vec::new());

    /// Whether a client can log in with the password that has this hash, or without a password.
    pub fn accept(&self, given: Option<Sha256>) -> bool {
        let matches = |hash: &Sha256| given.is_some_and(|given| hash.0.ct_eq(&given.0).into());
        *self == Self::Any || self.hashes().iter().any(matches)
    }

    /// The SHA-256 of each password.
    pub fn digests(&self) -> impl Iterator<Item = [u8; 32]> {
        self.hashes().iter().map(|hash| hash.0)
    }

    pub(super) fn hashes(&self) -> &[Sha256] {
        match self {
            Self::Any => &[],
            Self::Only(hashes) => hashes,
        }
    }

    pub(super) fn add(&mut self, hash: Sha256) {
        match self {
            Self::Any => *self = Self::Only(vec![hash]),
            Self::Only(hashes) if hashes.contains(&hash) => {}
            Self::Only(hashes) => hashes.push(hash),
        }
    }

    pub(super) fn remove(&mut self, hash: Sha256) -> Result<(), RuleError> {
        match self {
            Self::Only(hashes) if hashes.contains(&hash) => {
                hashes.retain(|it| *it != hash);
                Ok(())
            }
            _ => Err(RuleError::NoSuchPassword),
        }
    }
}

/// What a user's rules say about its passwords.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum PasswordRules {
    /// These apply on every node.
    Own(Passwords),
    /// The default user has each node's `requirepass`.
    OfNode,
    /// The default user is `nopass`, and that rule has removed the passwords with these hashes.
    Removed(Vec<Sha256>),
}

impl PasswordRules {
    /// The passwords that apply on a node whose `requirepass` is `of_node`. Logins, protected mode,
    /// warnings and ACL LIST all follow from this.
    ///
    /// Any server without a password lists its default user as `nopass`, so that rule reaches files
    /// and backups by itself. Therefore it overrides only the passwords that it has removed.
    pub(super) fn resolve<'a>(&'a self, of_node: &'a Passwords) -> &'a Passwords {
        match self {
            Self::Own(own) => own,
            Self::Removed(removed)
                if of_node.hashes().first().is_none_or(|it| removed.contains(it)) =>
            {
                &Passwords::Any
            }
            Self::OfNode | Self::Removed(_) => of_node,
        }
    }

    /// Applies `nopass` to the default user.
    pub(super) fn remove_all(&mut self, of_node: &Passwords) {
        let mut removed = match self {
            Self::Own(own) => own.hashes().to_vec(),
            Self::OfNode => Vec::new(),
            Self::Removed(removed) => std::mem::take(removed),
        };
        removed.retain(|it| !of_node.hashes().contains(it));
        removed.extend(of_node.hashes());
        *self = Self::Removed(removed);
    }
}
