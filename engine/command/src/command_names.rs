//! Redis' `rename-command`. Only calls of clients and scripts are translated, so the rest of a node
//! knows each command by its original name.

use std::collections::{BTreeMap, BTreeSet};

use piccolo_resp::Args;

use crate::acl::{RuleDefaults, User};
use crate::spec::{Command, Flags};
use crate::{ResolveError, find, find_full, lookup, missing};

/// The names by which clients call commands.
#[derive(Clone, Debug)]
pub struct CommandNames {
    /// The original name for each new one, both in lower case.
    originals: BTreeMap<Vec<u8>, String>,
    unchanged: User,
    /// The renamed commands that no ACL rule denies, such as AUTH.
    renamed_without_rule: BTreeSet<&'static str>,
}

/// Why a command cannot be renamed. The messages do not quote the new name, which is a secret.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum RenameError {
    /// No command has the old name.
    #[error("no such command: correct or remove the directive")]
    NoSuchCommand,
    /// Another command has the new name.
    #[error("a command has the new name already: choose another")]
    NameInUse,
}

impl Default for CommandNames {
    fn default() -> Self {
        Self {
            originals: BTreeMap::new(),
            unchanged: User::initial_default(),
            renamed_without_rule: BTreeSet::new(),
        }
    }
}

impl CommandNames {
    /// Gives a command a new name, or none if that is empty.
    ///
    /// # Errors
    ///
    /// Either name is wrong.
    pub fn rename(&mut self, name: &str, new_name: &str) -> Result<(), RenameError> {
        let name = name.to_ascii_lowercase();
        let exists =
            self.find(name.as_bytes()).is_some() || missing::is_unsupported(name.as_bytes());
        if !new_name.is_empty() && (!exists || name.contains('|')) {
            return Err(RenameError::NoSuchCommand);
        }
        let original = self.originals.remove(name.as_bytes()).unwrap_or(name);
        self.remove_name(&original)?;
        if self.find(new_name.as_bytes()).is_some() {
            return Err(RenameError::NameInUse);
        }
        if !new_name.is_empty() {
            self.originals.insert(new_name.to_ascii_lowercase().into(), original);
        }
        Ok(())
    }

    /// What is possible without a new name. As ACL rules, this also covers the native requests and
    /// Piccolo's own commands that have the effect of a renamed command.
    pub fn unchanged(&self) -> &User {
        &self.unchanged
    }

    /// The ACL rules that deny the renamed commands, separated by spaces.
    pub fn denying_rules(&self) -> String {
        let all = String::from_utf8_lossy(&self.unchanged.encode_permissions()).into_owned();
        all.split(' ').filter(|it| it.starts_with('-')).collect::<Vec<_>>().join(" ")
    }

    /// The words to run in place of a call, if they differ.
    ///
    /// # Errors
    ///
    /// The command no longer has that name.
    pub fn translate<'a>(&'a self, args: &Args<'a>) -> Result<Option<Vec<&'a [u8]>>, ResolveError> {
        if let Some(original) = self.original(args.get(0)) {
            return Ok(Some([original].into_iter().chain(args.iter().skip(1)).collect()));
        }
        match lookup::resolve(args) {
            Ok(command) if self.is_unchanged(command) && self.unchanged.allows(command, args) => {
                let option = self.unchanged.required_option(command, args);
                Ok(option.map(|it| args.iter().chain([it.as_bytes()]).collect()))
            }
            Err(_) if self.find(args.get(0)).is_some() => Ok(None),
            _ => Err(lookup::unknown_command_error(args)),
        }
    }

    /// As [`find_full`], by the current names.
    pub(crate) fn find(&self, name: &[u8]) -> Option<&'static Command> {
        let bar = name.iter().position(|byte| *byte == b'|').unwrap_or(name.len());
        match self.original(&name[..bar]) {
            Some(original) => find_full(&[original, &name[bar..]].concat()),
            None => find_full(name).filter(|it| self.is_unchanged(it)),
        }
    }

    /// Whether clients can call the command by any name.
    pub(crate) fn has(&self, command: &Command) -> bool {
        let name = command.name.split('|').next().unwrap_or_default();
        self.is_unchanged(command) || self.originals.values().any(|it| it == name)
    }

    /// Whether a client can log in without knowing a new name.
    pub fn has_unchanged_login(&self) -> bool {
        ["auth", "hello"].iter().any(|name| !self.renamed_without_rule.contains(name))
    }

    fn remove_name(&mut self, original: &str) -> Result<(), RenameError> {
        if let Some(it) = find(original.as_bytes()).filter(|it| it.flags.contains(Flags::NO_AUTH)) {
            self.renamed_without_rule.insert(it.name);
            return Ok(());
        }
        let rule = format!("-{original}");
        let rules = std::iter::once(rule.as_bytes());
        let rest = self.unchanged.clone().with_rules(rules, &RuleDefaults::default());
        self.unchanged = rest.or(Err(RenameError::NoSuchCommand))?;
        Ok(())
    }

    fn is_unchanged(&self, command: &Command) -> bool {
        self.unchanged.check_command(command, b"").is_ok()
            && !self.renamed_without_rule.contains(command.name)
    }

    fn original(&self, name: &[u8]) -> Option<&[u8]> {
        let found = self.originals.iter().find(|(it, _)| it.eq_ignore_ascii_case(name));
        found.map(|(_, original)| original.as_bytes())
    }
}
