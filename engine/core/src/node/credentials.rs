//! Gives gossip the cluster name and the passwords that it compares with those of other nodes.

use std::collections::BTreeMap;
use std::sync::Arc;

use piccolo_admin_api::differences::Difference;
use piccolo_gossip::{Gossip, Member, PasswordMatch};

use crate::users::{ComparedPasswords, SharedUsers};

/// The source of the passwords, and those that gossip has.
#[derive(Debug)]
pub(super) struct Credentials {
    users: Arc<SharedUsers>,
    passwords: Option<ComparedPasswords>,
}

impl Credentials {
    pub(super) fn new(users: Arc<SharedUsers>, gossip: &mut Gossip) -> Self {
        if let Some(name) = users.cluster_name() {
            gossip.set_cluster_name(name);
        }
        let mut credentials = Self { users, passwords: None };
        credentials.update_passwords(gossip);
        credentials
    }

    pub(super) fn update_passwords(&mut self, gossip: &mut Gossip) {
        let latest = self.users.compared_passwords();
        if self.passwords.as_ref() != Some(&latest) {
            gossip.set_passwords(&latest.current, &latest.for_joins);
            self.passwords = Some(latest);
        }
    }
}

/// The cluster names and the passwords, if they differ between the live members.
pub(super) fn differences(gossip: &Gossip) -> impl Iterator<Item = Difference> {
    let passwords = gossip.password_matches().map(|(member, found)| {
        let value = match found {
            PasswordMatch::Compatible => "a password",
            PasswordMatch::Different => "another password",
            PasswordMatch::Missing => "no password",
        };
        (member, value)
    });
    let names = difference("cluster-name", gossip.named_members());
    names.into_iter().chain(difference("requirepass", passwords))
}

fn difference<'a>(
    flag: &str,
    members: impl Iterator<Item = (&'a Member, &'a str)>,
) -> Option<Difference> {
    let mut values: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for (member, value) in members {
        values.entry(value.to_owned()).or_default().push(member.name.clone());
    }
    Difference::of(flag, values)
}
