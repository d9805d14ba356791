//! Counts by name the commands that a node has refused because it does not have them.
//!
//! The names reach INFO and the metrics. A client's text becomes a name only if it looks like a
//! command, because it may be a password that was typed at the prompt.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

use crate::missing;
use crate::spec::ResolveError;

/// With this many names, only those in the list of absent commands are still added.
const NAMES_MAX: usize = 128;
const NAME_BYTES_MAX: usize = 32;

/// The name for the commands that are not counted by their own.
pub const OTHER_NAME: &str = "other";

/// How often a command was refused.
#[derive(Clone, Copy, Debug, Default)]
pub struct Refusals {
    /// Since the node started.
    pub total: u64,
    /// Since CONFIG RESETSTAT.
    pub since_reset: u64,
}

/// The refusals of a node, by lowercase name.
#[derive(Debug, Default)]
pub struct RefusedCommands(Mutex<BTreeMap<String, Refusals>>);

impl RefusedCommands {
    /// Counts the error if it is about an unknown command or subcommand.
    #[cold]
    pub fn count(&self, error: &ResolveError, is_authenticated: bool) {
        let (mut name, is_plausible) = match error {
            ResolveError::Unknown { name, arguments } => {
                (name.clone(), !arguments.is_empty() && looks_like_command(name))
            }
            ResolveError::Unsupported { name, .. } => (name.clone(), looks_like_command(name)),
            ResolveError::Subcommand { name, container } => {
                (format!("{container}|{name}"), looks_like_command(name))
            }
            ResolveError::Arity(_) | ResolveError::Key { .. } => return,
        };
        name.make_ascii_lowercase();
        let listed = missing::find(name.as_bytes()).map_or(OTHER_NAME, |(listed, _)| listed);
        let mut counts = self.lock();
        let fits = counts.len() < NAMES_MAX || counts.contains_key(&name);
        let name = if is_authenticated && is_plausible && fits { name } else { listed.to_owned() };
        let refusals = counts.entry(name).or_default();
        refusals.total += 1;
        refusals.since_reset += 1;
    }

    /// A copy of the counts.
    pub fn by_name(&self) -> BTreeMap<String, Refusals> {
        self.lock().clone()
    }

    /// CONFIG RESETSTAT.
    pub fn reset(&self) {
        self.lock().values_mut().for_each(|refusals| refusals.since_reset = 0);
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<String, Refusals>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Whether a word has only letters of one case, `.`, `_` and `-`, and is not an AUTH that lacks the
/// space before its password.
fn looks_like_command(word: &str) -> bool {
    let has_only =
        |is_letter: fn(&u8) -> bool| word.bytes().all(|it| is_letter(&it) || b"._-".contains(&it));
    (1..=NAME_BYTES_MAX).contains(&word.len())
        && (has_only(u8::is_ascii_lowercase) || has_only(u8::is_ascii_uppercase))
        && !word.to_ascii_lowercase().starts_with("auth")
}
