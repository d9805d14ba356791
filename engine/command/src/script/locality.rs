//! Remembers which scripts keep to the slot of their declared keys. The commands after such a
//! script need not wait for it, since it never has to start again as a transaction. The same check
//! of the source tells client tracking which keys a script can read.

use std::collections::BTreeMap;

use piccolo_resp::Args;
use piccolo_script::{DeclaredKeyCall, declared_key_calls};
use piccolo_store::KeyHasher;

use super::{ScriptKind, ScriptingState};
use crate::spec::Flags;
use crate::{Command, Executor, SessionCommand, lookup};

/// Beyond this many scripts, all are forgotten.
const SCRIPTS_MAX: usize = 10_000;

const FLUSH_ALL: &[u8] = b"flushall";

/// What is known about the slots that a script uses.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Locality {
    /// Its source shows that it uses only its declared keys.
    DeclaredKeysOnly,
    /// Its source does not show which keys it uses, but it has not left its slot so far.
    Unknown,
    /// It has needed another slot.
    HasLeftSlot,
}

/// The keys that a script can pass to read-only commands, as far as its source shows.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ScriptReads {
    /// It calls no read-only command.
    Nothing,
    /// Its declared keys, in the database in which it starts.
    DeclaredKeys,
    /// Only running it shows which keys it reads.
    AnyKeys,
}

/// What is known about one script.
#[derive(Debug)]
struct Entry {
    locality: Locality,
    reads: ScriptReads,
    names_flush_all: bool,
}

/// The [`Locality`] and the [`ScriptReads`] of a shard's scripts, by the hash of their source.
#[derive(Debug, Default)]
pub struct Localities(BTreeMap<u64, Entry>);

impl Localities {
    /// What is known about a script's slots.
    pub fn of(&mut self, hasher: &KeyHasher, text: &[u8]) -> Locality {
        self.entry(hasher, text).locality
    }

    /// Which keys a script can read.
    pub fn reads_of(&mut self, hasher: &KeyHasher, text: &[u8]) -> ScriptReads {
        self.entry(hasher, text).reads
    }

    /// Records that a script has needed another slot.
    pub fn on_left_slot(&mut self, hasher: &KeyHasher, text: &[u8]) {
        let entry = self.entry(hasher, text);
        (entry.locality, entry.reads) = (Locality::HasLeftSlot, ScriptReads::AnyKeys);
    }

    /// What is known about a script; its source is checked the first time. Forgets all scripts once
    /// there are `SCRIPTS_MAX`.
    fn entry(&mut self, hasher: &KeyHasher, text: &[u8]) -> &mut Entry {
        if self.0.len() >= SCRIPTS_MAX {
            self.0.clear();
        }
        self.0.entry(hasher.hash(text)).or_insert_with(|| {
            let (locality, reads) = check_source(text);
            Entry { locality, reads, names_flush_all: names_flush_all(text) }
        })
    }
}

/// The same for scripts and functions. `text` is the source or the name of what `args` run.
impl ScriptingState {
    /// What is known about the slots of a script or function.
    pub fn locality(&mut self, hasher: &KeyHasher, text: &[u8], args: &Args<'_>) -> Locality {
        if ScriptKind::of(args) == ScriptKind::Eval {
            return self.localities.of(hasher, text);
        }
        self.libraries
            .lock()
            .last_known()
            .function(text)
            .map_or(Locality::Unknown, |it| it.locality())
    }

    /// Which keys a script or function can read. A function may be replaced before it runs.
    pub fn reads(&mut self, hasher: &KeyHasher, text: &[u8], args: &Args<'_>) -> ScriptReads {
        if ScriptKind::of(args) == ScriptKind::Function {
            ScriptReads::AnyKeys
        } else {
            self.localities.reads_of(hasher, text)
        }
    }

    /// Whether the source or an argument of a script or function names FLUSHALL.
    pub fn names_flush_all(&mut self, hasher: &KeyHasher, text: &[u8], args: &Args<'_>) -> bool {
        let is_in_source = if ScriptKind::of(args) == ScriptKind::Eval {
            self.localities.entry(hasher, text).names_flush_all
        } else {
            self.libraries.lock().last_known().function(text).is_some_and(|it| it.names_flush_all)
        };
        is_in_source || args.iter().any(|word| word.eq_ignore_ascii_case(FLUSH_ALL))
    }

    /// Records that a script or function has needed another slot.
    pub fn on_left_slot(&mut self, hasher: &KeyHasher, text: &[u8], args: &Args<'_>) {
        if ScriptKind::of(args) == ScriptKind::Eval {
            self.localities.on_left_slot(hasher, text);
        } else if let Some(function) = self.libraries.lock().last_known().function(text) {
            function.on_left_slot();
        }
    }
}

pub(crate) fn names_flush_all(source: &[u8]) -> bool {
    source.windows(FLUSH_ALL.len()).any(|word| word.eq_ignore_ascii_case(FLUSH_ALL))
}

/// Derives from a script's source whether it keeps to its declared keys, and what it reads.
fn check_source(text: &[u8]) -> (Locality, ScriptReads) {
    let commands: Option<Vec<_>> = declared_key_calls(text)
        .and_then(|calls| calls.iter().map(command_if_keys_are_declared).collect());
    let Some(commands) = commands else { return (Locality::Unknown, ScriptReads::AnyKeys) };
    let is_select =
        |it: &&Command| matches!(it.executor, Executor::Session(SessionCommand::Select));
    let reads = if !commands.iter().any(|it| it.flags.contains(Flags::READONLY)) {
        ScriptReads::Nothing
    } else if commands.iter().any(is_select) {
        ScriptReads::AnyKeys
    } else {
        ScriptReads::DeclaredKeys
    };
    (Locality::DeclaredKeysOnly, reads)
}

/// Whether calls use no keys but declared ones.
pub(crate) fn uses_only_declared_keys(calls: &[DeclaredKeyCall<'_>]) -> bool {
    calls.iter().all(|call| command_if_keys_are_declared(call).is_some())
}

/// The command of a call that uses no key but a declared one.
fn command_if_keys_are_declared(call: &DeclaredKeyCall<'_>) -> Option<&'static Command> {
    lookup::find(call.command).filter(|command| match command.executor {
        executor if executor.is_at_client() => true,
        Executor::Slot(_) | Executor::Split(..) => {
            let keys = command.keys;
            call.has_declared_key
                && !command.is_atomic_across_slots()
                && (keys.is_single_key() && keys.first == 1 || !call.has_other_arguments)
        }
        _ => false,
    })
}
