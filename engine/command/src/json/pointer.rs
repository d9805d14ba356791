//! The commands behind the REST gateway's `/v1/json`: `key pointer [json] [option ...]`.
//!
//! They take JSON Pointers, and compare and return versions. A transaction or a script gives all
//! its writes one version, so they run in neither.

mod failure;
mod options;

use piccolo_json::{Edits, Patch, Pointer, Text, merge, merge_into_nothing};
use piccolo_store::collection::CollectionType;

use self::failure::Failure;
use self::options::Options;
use super::reply::write_text;
use super::stored::{self, Change, Document};
use crate::call::{Call, HandlerResult, slot};
use crate::events::{self, Event, MODULE_CLASS};
use crate::options::Expiry;
use crate::order::Order;
use crate::row::{Row, commands};

/// Makes a command refuse a key of another type, even at the root.
pub(crate) const ONLY_DOCUMENT_OPTION: &str = "ifjson";

const NOTE: &str = "Not in Redis: for [REST](../applications/rest.md#commands-with-pointers).";

pub(crate) const ROWS: &[Row] = commands! {
    "piccolo.json.del" -3 [WRITE NOSCRIPT NO_MULTI] (1 1 1) Json "0.5.0" slot!(run, delete),
        "Delete the value at a JSON Pointer",
        key_flags: &["RW delete"], event: Event::NewKey, order: Order::DELETION, note: NOTE;
    "piccolo.json.get" -3 [READONLY NOSCRIPT NO_MULTI] (1 1 1) Json "0.5.0" slot!(run, get),
        "Get the value at a JSON Pointer, and the version of the key",
        note: NOTE;
    "piccolo.json.merge" -4 [WRITE DENYOOM NOSCRIPT NO_MULTI] (1 1 1) Json "0.5.0"
        slot!(run, merge_patch),
        "Apply a merge patch at a JSON Pointer",
        key_flags: &["RW update"], event: Event::NewKey, order: Order::ACQUIRE, note: NOTE;
    "piccolo.json.patch" -4 [WRITE DENYOOM NOSCRIPT NO_MULTI] (1 1 1) Json "0.5.0"
        slot!(run, json_patch),
        "Apply a JSON Patch at a JSON Pointer",
        event: Event::NewKey, order: Order::ACQUIRE, note: NOTE;
    "piccolo.json.set" -4 [WRITE DENYOOM NOSCRIPT NO_MULTI] (1 1 1) Json "0.5.0" slot!(run, set),
        "Set the value at a JSON Pointer",
        key_flags: &["RW update"], event: Event::NewKey, order: Order::ACQUIRE, note: NOTE;
};

type Handler = fn(&mut Call<'_, '_, '_>, Pointer<'_>) -> Result<(), Failure>;

/// A write whose conditions hold.
struct Write {
    change: Change,
    /// Whether the pointer named no value before.
    is_created: bool,
    expiry: Expiry,
    event: &'static str,
}

fn run(call: &mut Call<'_, '_, '_>, handler: Handler) -> HandlerResult {
    let pointer = Pointer::parse(call.args.get(2)).map_err(Failure::from);
    pointer.and_then(|pointer| handler(call, pointer)).or_else(|failure| failure.write(call.reply))
}

/// Replies with the version, the expiry time or -1, the length of the text, and the text. That is
/// null if a condition does not hold.
fn get(call: &mut Call<'_, '_, '_>, pointer: Pointer<'_>) -> Result<(), Failure> {
    let options = Options::parse_conditions(call)?;
    let entry = call.keyspace.inspect(call.key).map(|it| (it.version.packed(), it.expires));
    let document = stored::read(call.keyspace, call.key)?;
    let (document, (version, expires)) = document.zip(entry).ok_or(Failure::NoKey)?;
    let value = pointer.get(document.root()).ok_or_else(Failure::no_value)?;
    call.reply.array(4);
    call.reply.integer(version as i64);
    call.reply.integer(expires.map_or(-1, |at| at.0 as i64));
    call.reply.count(value.text_bytes());
    if options.conditions_hold(Some(version), true) {
        write_text(value, call.reply)?;
    } else {
        call.reply.null();
    }
    Ok(())
}

/// At the root, replaces a key of any type.
fn set(call: &mut Call<'_, '_, '_>, pointer: Pointer<'_>) -> Result<(), Failure> {
    let (text, options) = parse_text_and_options(call, "piccolo.json.set")?;
    let (version, bytes_max) = (version_of_key(call), call.keyspace.value_bytes_max());
    let (change, is_created) = if pointer.is_root() {
        options.check_type(call)?;
        options.check(version, version.is_some())?;
        (Change::Put(text), version.is_none())
    } else {
        let document = existing_document(call)?;
        let mut edits = Edits::new(&document, bytes_max);
        let is_created = pointer.put(&mut edits, document.root(), text.root());
        options.check(version, is_created == Ok(false))?;
        (Change::Edit(edits.finish()?), is_created?)
    };
    Write { change, is_created, expiry: options.expiry, event: "json.set" }.apply(call)
}

/// At the root, deletes a key of any type. Unlike JSON.DEL, it keeps a root that becomes empty.
fn delete(call: &mut Call<'_, '_, '_>, pointer: Pointer<'_>) -> Result<(), Failure> {
    let options = Options::parse_conditions(call)?;
    let version = version_of_key(call).ok_or(Failure::NoKey)?;
    let change = if pointer.is_root() {
        options.check_type(call)?;
        Change::Delete
    } else {
        let document = existing_document(call)?;
        let mut edits = Edits::new(&document, usize::MAX);
        edits.remove(pointer.get(document.root()).ok_or_else(Failure::no_value)?);
        Change::Edit(edits.finish()?)
    };
    options.check(Some(version), true)?;
    Write { change, is_created: false, expiry: Expiry::Keep, event: "json.del" }.apply(call)
}

fn json_patch(call: &mut Call<'_, '_, '_>, pointer: Pointer<'_>) -> Result<(), Failure> {
    let (text, options) = parse_text_and_options(call, "piccolo.json.patch")?;
    let patch = Patch::parse(&text)?;
    let (version, bytes_max) = (version_of_key(call), call.keyspace.value_bytes_max());
    let budget = stored::budget(call.keyspace);
    let document = existing_document(call)?;
    pointer.get(document.root()).ok_or_else(Failure::no_value)?;
    options.check(version, true)?;
    let change = Change::Edit(patch.run_with_budget(&document, pointer, bytes_max, budget)?);
    Write { change, is_created: false, expiry: options.expiry, event: "json.set" }.apply(call)
}

/// Creates a missing value, as [`set`] would.
fn merge_patch(call: &mut Call<'_, '_, '_>, pointer: Pointer<'_>) -> Result<(), Failure> {
    let (patch, options) = parse_text_and_options(call, "piccolo.json.merge")?;
    let (version, bytes_max) = (version_of_key(call), call.keyspace.value_bytes_max());
    let (change, is_created) = if pointer.is_root() && version.is_none() {
        options.check(None, false)?;
        (Change::Put(merge_into_nothing(patch.root())), true)
    } else {
        let budget = &mut stored::budget(call.keyspace);
        let document = existing_document(call)?;
        let (target, mut edits) = (pointer.get(document.root()), Edits::new(&document, bytes_max));
        options.check(version, target.is_some())?;
        if let Some(target) = target {
            merge(&mut edits, target, patch.root(), budget)?;
        } else {
            pointer.put(&mut edits, document.root(), merge_into_nothing(patch.root()).root())?;
        }
        (Change::Edit(edits.finish()?), target.is_none())
    };
    Write { change, is_created, expiry: options.expiry, event: "json.merge" }.apply(call)
}

impl Write {
    /// Replies with the new version, or 0 if the key is gone, and with `is_created`.
    fn apply(self, call: &mut Call<'_, '_, '_>) -> Result<(), Failure> {
        let is_expired = matches!(self.expiry, Expiry::At(at) if at <= call.keyspace.now());
        if is_expired || matches!(self.change, Change::Delete) {
            if call.keyspace.remove(call.key) {
                events::notify(call.keyspace, b'g', "del", call.key);
            }
        } else {
            store(call, self.change)?;
            events::notify(call.keyspace, MODULE_CLASS, self.event, call.key);
            set_expiry(call, self.expiry);
        }
        let version = version_of_key(call).unwrap_or(0);
        call.reply.array(2);
        call.reply.integer(version as i64);
        call.reply.integer(self.is_created.into());
        Ok(())
    }
}

/// Keeps the TTL.
fn store(call: &mut Call<'_, '_, '_>, change: Change) -> Result<(), Failure> {
    let Call { key, ref mut keyspace, .. } = *call;
    if let Change::Put(text) = &change {
        stored::check_size(text, keyspace.value_bytes_max())?;
        let old = keyspace.inspect(key).map(|entry| (entry.collection_type(), entry.expires));
        if let Some((_, expires)) = old.filter(|(it, _)| *it != Some(CollectionType::Json)) {
            keyspace.put_collection(key, stored::build(keyspace, text)?, expires);
            return Ok(());
        }
    }
    Ok(stored::update(keyspace, key, |_| Ok(change))?)
}

fn set_expiry(call: &mut Call<'_, '_, '_>, expiry: Expiry) {
    let (expires, event) = match expiry {
        Expiry::Unspecified | Expiry::Keep => return,
        Expiry::Never => (None, "persist"),
        Expiry::At(at) => (Some(at), "expire"),
    };
    if call.keyspace.inspect(call.key).is_some_and(|entry| entry.expires != expires) {
        call.keyspace.set_expires(call.key, expires);
        events::notify(call.keyspace, b'g', event, call.key);
    }
}

fn parse_text_and_options(
    call: &Call<'_, '_, '_>,
    command: &'static str,
) -> Result<(Text, Options), Failure> {
    let (input, options) = (call.args.get(3), Options::parse(call, command)?);
    Ok((Text::parse(input).map_err(|error| Failure::of_text(&error, input))?, options))
}

fn version_of_key(call: &mut Call<'_, '_, '_>) -> Option<u64> {
    call.keyspace.inspect(call.key).map(|entry| entry.version.packed())
}

fn existing_document<'a>(call: &'a mut Call<'_, '_, '_>) -> Result<Document<'a>, Failure> {
    stored::read(call.keyspace, call.key)?.ok_or(Failure::NoKey)
}
