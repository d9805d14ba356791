//! The users in a backup: the lines of `ACL LIST`, which have hashes instead of passwords.

use std::collections::BTreeMap;

use piccolo_command::acl::DEFAULT_USER;
use piccolo_resp::value;

use super::{lines, report_line, strings};
use crate::backup::BackupError;
use crate::backup::node::Node;

/// The effect of `reset` on everything but the passwords.
const RESET_PERMISSIONS: [&[u8]; 4] = [b"resetkeys", b"resetchannels", b"clearselectors", b"-@all"];

/// `None` if the user may not read them.
pub(super) fn read(node: &mut Node) -> Result<Option<Vec<Vec<u8>>>, BackupError> {
    node.call_if_permitted(&[b"ACL", b"LIST"])?.map(|it| strings(node, &it)).transpose()
}

/// The users of a backup, compared with those of the target.
#[derive(Default)]
pub(in crate::backup) struct Users<'a> {
    is_in_backup: bool,
    differing: Vec<Difference<'a>>,
    has_other_default_password: bool,
    /// The user of this restore; `None` unless users are to be restored.
    login: Option<Vec<u8>>,
}

struct Difference<'a> {
    name: &'a [u8],
    /// The rules of the `ACL SETUSER` that restores the user.
    rules: Vec<&'a [u8]>,
    exists: bool,
}

impl<'a> Users<'a> {
    pub(in crate::backup) fn compare(
        node: &mut Node,
        section: Option<&'a [u8]>,
        is_wanted: bool,
    ) -> Result<Self, BackupError> {
        let Some(section) = section else { return Ok(Self::default()) };
        let (mut users, existing) = (Self { is_in_backup: true, ..Self::default() }, read(node)?);
        if is_wanted && existing.is_none() {
            return Err(BackupError::Usage("--users needs a user with +acl at the target".into()));
        } else if is_wanted {
            let login = value::bulk(&node.call(&[b"ACL", b"WHOAMI"])?).map(Vec::from);
            users.login = Some(login.ok_or_else(|| BackupError::Malformed(node.name()))?);
        }
        let mut existing: BTreeMap<_, _> =
            existing.iter().flatten().filter_map(|line| parse(line)).collect();
        for (name, rules) in lines(section).filter_map(parse) {
            users.add(name, rules, existing.remove(name));
        }
        Ok(users)
    }

    fn add(&mut self, name: &'a [u8], mut rules: Vec<&'a [u8]>, mut existing: Option<Vec<&[u8]>>) {
        let mut reset: &[&[u8]] = &[b"reset"];
        // A password rule would override `--requirepass`, with which the target's tools log in.
        if let Some(own) = existing.as_mut().filter(|_| name == DEFAULT_USER)
            && own.iter().any(|rule| rule.starts_with(b"#"))
        {
            self.has_other_default_password = take_passwords(&mut rules) != take_passwords(own);
            reset = &RESET_PERMISSIONS;
        }
        if existing.as_ref() != Some(&rules) {
            let (rules, exists) = ([reset, &rules].concat(), existing.is_some());
            self.differing.push(Difference { name, rules, exists });
        }
    }

    /// Restores the users if that is wanted, and reports those that it leaves behind.
    pub(in crate::backup) fn restore(
        &self,
        node: &mut Node,
        keeps_existing: bool,
        report: &mut Vec<String>,
    ) -> Result<(), BackupError> {
        let mut outcomes: BTreeMap<&str, Vec<&[u8]>> = BTreeMap::new();
        for &Difference { name, ref rules, exists } in &self.differing {
            let heading = match &self.login {
                None => "left behind: users (add --users)",
                Some(login) if login == name => "left behind: the user that this restore runs as",
                _ if exists && keeps_existing => "left behind: users that exist (--keep-existing)",
                _ => {
                    node.call(&[&[&b"ACL"[..], b"SETUSER", name], &rules[..]].concat())?;
                    "restored users"
                }
            };
            outcomes.entry(heading).or_default().push(name);
        }
        report.extend(outcomes.iter().rev().filter_map(|(it, names)| report_line(it, names)));
        if self.has_other_default_password {
            report.push("left behind: the password of the default user".into());
        }
        if !self.is_in_backup {
            report.push("left behind: the users, which this backup does not have".into());
        }
        Ok(())
    }
}

/// The name and the rules in a line.
fn parse(line: &[u8]) -> Option<(&[u8], Vec<&[u8]>)> {
    let mut words = line.split(|byte| *byte == b' ');
    Some((words.nth(1)?, words.collect()))
}

fn take_passwords<'a>(rules: &mut Vec<&'a [u8]>) -> Vec<&'a [u8]> {
    rules.extract_if(.., |rule| rule.starts_with(b"#") || *rule == b"nopass").collect()
}
