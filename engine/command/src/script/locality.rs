//! Remembers which scripts keep to the slot of their declared keys. The commands after such a
//! script need not wait for it, since it never has to start again as a transaction.

use std::collections::BTreeMap;

use piccolo_script::{DeclaredKeyCall, declared_key_calls};
use piccolo_store::KeyHasher;

use crate::{Command, Place, registry};

/// Beyond this many scripts, all are forgotten.
const SCRIPTS_MAX: usize = 10_000;

/// What is known about the slots that a script uses.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Locality {
    /// Its source shows that it uses only its declared keys.
    DeclaredKeysOnly,
    /// It has not left its slot so far.
    Unknown,
    /// It has needed another slot.
    HasLeftSlot,
}

/// The [`Locality`] of a shard's scripts, by the hash of their source.
#[derive(Debug, Default)]
pub struct Localities(BTreeMap<u64, Locality>);

impl Localities {
    /// What is known about a script. Its source is checked the first time.
    pub fn of(&mut self, hasher: &KeyHasher, text: &[u8]) -> Locality {
        let check = || {
            if uses_only_declared_keys(text) {
                Locality::DeclaredKeysOnly
            } else {
                Locality::Unknown
            }
        };
        *self.with_room().entry(hasher.hash(text)).or_insert_with(check)
    }

    /// Records that a script has needed another slot.
    pub fn on_left_slot(&mut self, hasher: &KeyHasher, text: &[u8]) {
        self.with_room().insert(hasher.hash(text), Locality::HasLeftSlot);
    }

    fn with_room(&mut self) -> &mut BTreeMap<u64, Locality> {
        if self.0.len() >= SCRIPTS_MAX {
            self.0.clear();
        }
        &mut self.0
    }
}

fn uses_only_declared_keys(text: &[u8]) -> bool {
    let stays = |call: &DeclaredKeyCall<'_>| match registry::find(call.command) {
        Some(Command { place: Place::Session(_), .. }) => true,
        Some(command @ Command { place: Place::Slot(_) | Place::Split(..), keys, .. }) => {
            call.has_declared_key
                && command.cross_slot().is_none()
                && (keys.is_single_key() && keys.first == 1 || !call.has_other_arguments)
        }
        _ => false,
    };
    declared_key_calls(text).is_some_and(|calls| calls.iter().all(stays))
}
