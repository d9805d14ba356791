//! Scalable Bloom filters. A filter cannot be rehashed, so it sets the same bits as in Redis.

mod arguments;
mod changed_blocks;
mod chunks;
mod filter;
mod hashing;
mod info;
pub(crate) mod layout;
mod sizing;

use piccolo_rdb::bloom::{Header, HeaderError};
use piccolo_store::collection::Collection;
use piccolo_store::collection::CollectionType::Bloom;

use crate::bad_argument::BadArgument;
use crate::bad_argument::bloom::BadBloomArgument as Bad;
use crate::call::{Call, HandlerResult, slot};
use crate::events::Event;
use crate::order::Order;
use crate::row::{Row, commands};
use arguments::Insertion;
use filter::Filter;
use sizing::Parameters;

/// A command may change blocks of this total size even if less memory is free, as it usually is on
/// a node that evicts. A limit is needed because a short item can allocate a block for each hash.
const CHANGED_BYTES_ALWAYS_ALLOWED: usize = if cfg!(test) { 1 << 20 } else { 128 << 20 };

pub(super) const ROWS: &[Row] = commands! {
    "bf.reserve" -4 [WRITE DENYOOM] (1 1 1) Bloom "1.0.0" slot!(reserve),
        "Create a Bloom filter with an error rate and a capacity",
        categories: "@write @fast @bloom", key_flags: &["RW insert"],
        event: Event::NewKey, order: Order::WRITE;
    "bf.add" 3 [WRITE DENYOOM] (1 1 1) Bloom "1.0.0" slot!(add),
        "Add an item to a Bloom filter",
        categories: "@write @bloom", key_flags: &["RW insert"],
        event: Event::NewKey, order: Order::WRITE;
    "bf.madd" -3 [WRITE DENYOOM MAY_TAKE_LONG] (1 1 1) Bloom "1.0.0" slot!(madd),
        "Add several items to a Bloom filter",
        categories: "@write @bloom", key_flags: &["RW insert"], event: Event::NewKey;
    "bf.insert" -4 [WRITE DENYOOM MAY_TAKE_LONG] (1 1 1) Bloom "1.0.0" slot!(insert),
        "Add several items, with the parameters for a new Bloom filter",
        categories: "@write @bloom", key_flags: &["RW insert"], event: Event::NewKey;
    "bf.exists" 3 [READONLY FAST] (1 1 1) Bloom "1.0.0" slot!(exists),
        "Determine whether an item may have been added",
        categories: "@read @bloom";
    "bf.mexists" -3 [READONLY FAST MAY_TAKE_LONG] (1 1 1) Bloom "1.0.0" slot!(mexists),
        "Determine for several items whether they may have been added",
        categories: "@read @bloom";
    "bf.card" 2 [READONLY FAST] (1 1 1) Bloom "2.4.4" slot!(info::card),
        "Count the items of a Bloom filter",
        categories: "@read @fast @bloom", key_flags: &["RO"];
    "bf.info" -2 [READONLY FAST] (1 1 1) Bloom "1.0.0" slot!(info::info),
        "Get the capacity, size and counts of a Bloom filter",
        categories: "@read @fast @bloom", key_flags: &["RO"];
    "bf.debug" 2 [READONLY FAST] (1 1 1) Bloom "1.0.0" slot!(info::debug),
        "Describe each layer of a Bloom filter",
        categories: "@read @bloom";
    "bf.scandump" 3 [READONLY FAST MAY_TAKE_LONG] (1 1 1) Bloom "1.0.0" slot!(chunks::scandump),
        "Serialize a Bloom filter in chunks",
        categories: "@read @bloom";
    "bf.loadchunk" 4 [WRITE DENYOOM MAY_TAKE_LONG] (1 1 1) Bloom "1.0.0" slot!(chunks::loadchunk),
        "Restore a chunk of BF.SCANDUMP",
        categories: "@write @bloom", key_flags: &["RW update"],
        event: Event::NewKey, order: Order::WRITE;
};

/// `key error_rate capacity [EXPANSION expansion] [NONSCALING]`
fn reserve(call: &mut Call<'_, '_, '_>) -> HandlerResult {
    let parameters = arguments::parse_reserve(call.args, call.keyspace.bloom_defaults())?;
    call.keyspace.alter_of_type(call.key, Bloom, |editor| {
        if !editor.read().is_empty() {
            return Err(Bad::FilterExists);
        }
        parameters.to_header().map(|header| layout::write_header(editor, &header))
    })??;
    call.reply.ok();
    Ok(())
}

/// `key item`
fn add(call: &mut Call<'_, '_, '_>) -> HandlerResult {
    add_items(call, Insertion::without_options(call.keyspace.bloom_defaults())).map(drop)
}

/// `key item [item ...]`
fn madd(call: &mut Call<'_, '_, '_>) -> HandlerResult {
    add_items_as_array(call, Insertion::without_options(call.keyspace.bloom_defaults()))
}

/// `key [CAPACITY capacity] [ERROR error_rate] [EXPANSION expansion] [NOCREATE] [NONSCALING]
/// ITEMS item [item ...]`
fn insert(call: &mut Call<'_, '_, '_>) -> HandlerResult {
    add_items_as_array(call, Insertion::parse(call.args, call.keyspace.bloom_defaults())?)
}

fn add_items_as_array(call: &mut Call<'_, '_, '_>, insertion: Insertion) -> HandlerResult {
    let start = call.reply.written();
    let count = add_items(call, insertion)?;
    let replies = call.reply.split_off(start);
    call.reply.array(count);
    call.reply.raw(&replies);
    Ok(())
}

/// Writes a reply for each item, up to the first that finds the filter full. Returns their number.
fn add_items(call: &mut Call<'_, '_, '_>, insertion: Insertion) -> Result<usize, BadArgument> {
    let Call { args, key, ref mut keyspace, ref mut reply } = *call;
    let changed_bytes_max = keyspace.free_bytes().max(CHANGED_BYTES_ALWAYS_ALLOWED);
    keyspace.alter_of_type(key, Bloom, |editor| {
        let mut filter = open_or_create(editor.read(), insertion.parameters, key.hash)?;
        let (items, item_count) =
            (|| args.iter().skip(insertion.first_item), args.len() - insertion.first_item);
        filter.check_item_count(item_count)?;
        filter.check_changed_bytes(items(), item_count, changed_bytes_max)?;
        let mut count = 0;
        for item in items() {
            let outcome = filter.add(item);
            match outcome {
                Err(error @ (Bad::Full | Bad::NoNextLayer)) => reply.error(&error.to_string()),
                _ => reply.boolean(outcome?),
            }
            count += 1;
            if outcome == Err(Bad::Full) {
                break;
            }
            if filter.changed_bytes() > changed_bytes_max {
                return Err(Bad::TooManyChangedBlocks.into());
            }
        }
        filter.into_changes().write(editor);
        Ok(count)
    })?
}

fn open_or_create(
    stored: Collection<'_>,
    new: Option<Parameters>,
    seed: u64,
) -> Result<Filter<'_>, Bad> {
    match new {
        Some(parameters) if stored.is_empty() => Ok(Filter::new(parameters.to_header()?, seed)),
        _ => Ok(Filter::open(stored, header_of(stored)?, seed)),
    }
}

/// `key item [item ...]`
fn mexists(call: &mut Call<'_, '_, '_>) -> HandlerResult {
    call.reply.array(call.args.len() - 2);
    exists(call)
}

/// Writes a reply for each item after the key. As in Redis, a key of another type has no items.
fn exists(call: &mut Call<'_, '_, '_>) -> HandlerResult {
    let items = call.args.iter().skip(2);
    match call.keyspace.collection_of_type(call.key, Bloom) {
        Ok(stored) if !stored.is_empty() => {
            let mut filter = Filter::open(stored, header_of(stored)?, call.key.hash);
            filter.check_item_count(call.args.len() - 2)?;
            for item in items {
                call.reply.boolean(filter.contains(item)?);
            }
        }
        _ => items.for_each(|_| call.reply.boolean(false)),
    }
    Ok(())
}

/// The header of a filter that must exist.
fn header_of(stored: Collection<'_>) -> Result<Header, Bad> {
    if stored.is_empty() {
        return Err(Bad::NoFilter);
    }
    layout::read_header(stored).ok_or(Bad::Header(HeaderError::Corrupt))
}

#[cfg(test)]
mod tests;
