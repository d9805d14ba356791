//! The keyspace events of commands, with the names, classes and order of Redis 7.2.
//!
//! Most events follow from the command's row, from whether the command changed anything, and from
//! which of its keys existed before and after. Change records would not do: they do not show that a
//! key is new, and those of a very long change are discarded. A handler reports only what cannot be
//! derived in this way, and its events come last.

use std::collections::BTreeSet;

use piccolo_resp::{Args, Reply};
use piccolo_store::collection::Kind;
use piccolo_store::keyspace::{Key, Keyspace};

use crate::arguments::End::{self, Head, Tail};
use crate::combine::pops::PopRequest;
use crate::options::{Expiry, Options};
use crate::spec::{Command, Flags, Group, Handler};
use crate::strings::msetex;

/// The class of the events of documents and Bloom filters.
pub(crate) const MODULE_CLASS: u8 = b'd';

/// Which keyspace notifications a command causes if it has changed something. Unless a variant
/// names a class, the class is that of the command's group.
#[derive(Clone, Copy)]
pub(crate) enum Event {
    /// No events, or only those that the command's handler reports itself.
    ByHandler,
    /// `new` for a created key. The handler reports the rest.
    NewKey,
    /// This event for the first key that exists, or else for the created key. `new` precedes it,
    /// and `del` follows the removal of the last element.
    Edit(&'static str),
    /// As [`Self::Edit`], with a name that depends on the arguments.
    EditNamedBy(fn(&Args<'_>) -> &'static str),
    /// As [`Self::Edit`], for LMPOP and its variants, with `numkeys` at this argument index.
    MultiPop(Kind, usize),
    /// LMOVE and its variants: the push, then the pop.
    MoveElement,
    /// SMOVE: the removal. The handler reports the addition.
    MoveMember,
    /// The event `set` for each key, and `expire` if the key has a TTL.
    Set,
    /// As [`Self::Set`], for the options of SET.
    SetWithOptions,
    /// As [`Self::Set`], for the options of MSETEX.
    SetMany,
    /// As [`Self::Set`], for the expiry argument of `N.SET`.
    NativeSet,
    /// `del` for each key that existed.
    Delete,
    /// A command that changes a TTL: `expire`, `persist` or `del`, by the key's state after it.
    Expiry,
    /// `rename_from` and `rename_to`.
    Rename,
}

impl Event {
    /// The events of a command whose row names none. In Redis, most have the name of their command.
    pub(crate) const fn default_for(command: &Command) -> Self {
        if command.flags.contains(Flags::ONLY_DELETES) {
            Self::Delete
        } else if command.flags.contains(Flags::WRITE) {
            Self::Edit(command.name)
        } else {
            Self::ByHandler
        }
    }
}

/// The class of the events of this command. Native operations work on strings.
fn class_of(command: &Command) -> u8 {
    match command.group.layout() {
        _ if command.group.module().is_some() => MODULE_CLASS,
        Group::Hash => b'h',
        Group::List => b'l',
        Group::Set => b's',
        Group::SortedSet => b'z',
        Group::Stream => b't',
        _ => b'$',
    }
}

/// Runs the command's handler, and reports its events.
#[cold]
pub(crate) fn run_and_notify(
    command: &Command,
    handler: Handler,
    args: &Args<'_>,
    keyspace: &mut Keyspace<'_>,
    reply: &mut Reply<'_>,
) {
    if command.row().combiner.is_some() || command.keys(args).next().is_none() {
        return handler(args, keyspace, reply);
    }
    // This deletes the expired keys first, so that any later change is the command's own.
    let look_up = |index| {
        let key = keyspace.key(args.get(index));
        KeyBefore { key, existed: keyspace.inspect(key).is_some() }
    };
    let keys: Vec<_> = command.keys(args).map(look_up).collect();
    let observed = keyspace.observe(|keyspace| handler(args, keyspace, reply));
    let (row, class) = (command.row(), class_of(command));
    let mut executed = Executed { args, keys: &keys, class, keyspace };
    if row.keymiss {
        // A command that fails has not looked up all of its keys.
        for missing in keys.iter().filter(|it| !it.existed).take(observed.misses) {
            executed.notify(b'm', "keymiss", missing.key);
        }
    }
    match row.event {
        Event::SetWithOptions => executed.notify_set_with_options(observed.has_changed),
        event if observed.has_changed => executed.notify_change(event),
        _ => {}
    }
    keyspace.notify_all(observed.events);
}

/// A key of a command, and whether it existed before the command.
#[derive(Clone, Copy)]
struct KeyBefore<'a> {
    key: Key<'a>,
    existed: bool,
}

/// A command that has just been executed, and whose keyspace notifications are to be reported.
struct Executed<'a, 'k> {
    args: &'a Args<'a>,
    /// The command's keys, each with whether it existed before the command.
    keys: &'a [KeyBefore<'a>],
    /// The letter of the command's class in `notify-keyspace-events`.
    class: u8,
    keyspace: &'a mut Keyspace<'k>,
}

impl Executed<'_, '_> {
    fn notify(&mut self, class: u8, name: &'static str, key: Key<'_>) {
        notify(self.keyspace, class, name, key);
    }

    /// Reports the events of a command that has changed something, so its arguments are valid.
    fn notify_change(&mut self, event: Event) {
        let (args, keys) = (self.args, self.keys);
        let edited = *keys.iter().find(|it| it.existed).unwrap_or(&keys[0]);
        match event {
            Event::ByHandler | Event::SetWithOptions => {}
            Event::NewKey => self.notify_new_if_created(edited),
            Event::Edit(name) => self.notify_edit(name, edited),
            Event::EditNamedBy(name) => self.notify_edit(name(args), edited),
            Event::MultiPop(kind, at) => {
                let end = PopRequest::parse(kind, args, at).map_or(Head, |request| request.end);
                self.notify_edit(pop_event_name(kind, end), edited);
            }
            Event::MoveElement => {
                let end = |index| End::parse_left_or_right(args.get(index)).unwrap_or(Head);
                let (from, to) = if args.len() < 5 { (Tail, Head) } else { (end(3), end(4)) };
                self.notify_edit(if to == Head { "lpush" } else { "rpush" }, keys[1]);
                self.notify_edit(pop_event_name(Kind::List, from), keys[0]);
            }
            Event::MoveMember => {
                self.notify_edit("srem", keys[0]);
                self.notify_new_if_created(keys[1]);
            }
            Event::Set => self.notify_set(false),
            Event::SetMany => self.notify_set(msetex::keeps_expiry(args)),
            Event::NativeSet => self.notify_set(args.get(4) == b"keep"),
            Event::Delete => {
                let mut seen = BTreeSet::new();
                for it in keys.iter().filter(|it| it.existed && seen.insert(it.key.bytes)) {
                    self.notify(b'g', "del", it.key);
                }
            }
            Event::Expiry => {
                let name = match self.keyspace.inspect(edited.key).map(|entry| entry.expires) {
                    Some(Some(_)) => "expire",
                    Some(None) => "persist",
                    None => "del",
                };
                self.notify(b'g', name, edited.key);
            }
            Event::Rename => {
                // Redis deletes an existing target first, so the target is always new.
                self.notify(b'n', "new", keys[1].key);
                self.notify(b'g', "rename_from", keys[0].key);
                self.notify(b'g', "rename_to", keys[1].key);
            }
        }
    }

    fn notify_new_if_created(&mut self, it: KeyBefore<'_>) {
        if !it.existed {
            self.notify(b'n', "new", it.key);
        }
    }

    /// Reports the event `name`, with `new` before it if the key was created, and `del` after it if
    /// the key is gone.
    fn notify_edit(&mut self, name: &'static str, it: KeyBefore<'_>) {
        self.notify_new_if_created(it);
        self.notify(self.class, name, it.key);
        if self.keyspace.inspect(it.key).is_none() {
            self.notify(b'g', "del", it.key);
        }
    }

    /// Reports `set` for each key, and `expire` for a new TTL. With an expiry in the past the key
    /// is absent now: Redis writes it and lets it expire.
    fn notify_set(&mut self, keeps_expiry: bool) {
        let mut seen = BTreeSet::new();
        for &KeyBefore { key, existed } in self.keys {
            self.notify_new_if_created(KeyBefore {
                key,
                existed: existed || !seen.insert(key.bytes),
            });
            self.notify(b'$', "set", key);
            let has_expiry = self.keyspace.inspect(key).map(|entry| entry.expires.is_some());
            if has_expiry != Some(false) && !keeps_expiry {
                self.notify(b'g', "expire", key);
            }
            if has_expiry.is_none() {
                self.notify(b'x', "expired", key);
            }
        }
    }

    /// Reports the events of SET: `keymiss` for GET on an absent key, and those of a write.
    fn notify_set_with_options(&mut self, has_changed: bool) {
        let Ok(options) = Options::parse_set(self.args, self.keyspace.now()) else { return };
        let KeyBefore { key, existed } = self.keys[0];
        if options.returns_old_value && !existed {
            self.notify(b'm', "keymiss", key);
        }
        // Setting an absent key with an expiry in the past changes nothing.
        if has_changed || !existed && options.condition.holds(None) {
            self.notify_set(matches!(options.expiry, Expiry::Keep));
        }
    }
}

fn pop_event_name(kind: Kind, end: End) -> &'static str {
    match (kind, end) {
        (Kind::List, Head) => "lpop",
        (Kind::List, Tail) => "rpop",
        (_, Head) => "zpopmin",
        (_, Tail) => "zpopmax",
    }
}

/// Reports an event for a key of the selected database.
pub(crate) fn notify(keyspace: &mut Keyspace<'_>, class: u8, name: &'static str, key: Key<'_>) {
    keyspace.notify(class, name, keyspace.database(), key.bytes);
}

/// Reports `keymiss` if the key is absent.
pub(crate) fn notify_if_missing(keyspace: &mut Keyspace<'_>, key: Key<'_>) {
    if keyspace.collects_events() && keyspace.inspect(key).is_none() {
        notify(keyspace, b'm', "keymiss", key);
    }
}

/// Calls `write`, which stores a result under `key`. Reports the event with this class and name,
/// or `del` if an empty result has deleted the key.
pub(crate) fn store_and_notify<E>(
    keyspace: &mut Keyspace<'_>,
    key: Key<'_>,
    (class, name): (u8, &'static str),
    write: impl FnOnce(&mut Keyspace<'_>) -> Result<(), E>,
) -> Result<(), E> {
    if !keyspace.collects_events() {
        return write(keyspace);
    }
    let existed = keyspace.inspect(key).is_some();
    write(keyspace)?;
    if keyspace.inspect(key).is_some() {
        if !existed {
            notify(keyspace, b'n', "new", key);
        }
        notify(keyspace, class, name, key);
    } else if existed {
        notify(keyspace, b'g', "del", key);
    }
    Ok(())
}

/// The class and name of the event of a command that stores a combination of collections.
pub(crate) fn store_event(command: &Command) -> (u8, &'static str) {
    match (command.group, command.row().event) {
        (Group::Generic, _) => (b'l', "sortstore"),
        (_, Event::Edit(name)) => (class_of(command), name),
        _ => (class_of(command), command.name),
    }
}

#[cfg(test)]
mod tests;
