//! Handlers that several collection types share: length, membership, removal, pops and scans.

use piccolo_resp::{Args, Reply};
use piccolo_store::collection::{Editor, Kind};

use super::reply_format::{ReplyFormat, write_popped};
use crate::arguments::{End, is_keyword};
use crate::bad_argument::{BadArgument, parse_integer};
use crate::call::{Call, HandlerResult};
use crate::{glob, sweep};

/// HLEN, LLEN, SCARD and ZCARD: replies with the number of elements at the key.
pub(super) fn len(call: &mut Call<'_, '_, '_>, kind: Kind) -> HandlerResult {
    call.reply.count(call.keyspace.collection(call.key, kind)?.len());
    Ok(())
}

/// `key`: replies with all elements in `format`, or fails if the reply would be too long.
pub(super) fn get_all(
    call: &mut Call<'_, '_, '_>,
    kind: Kind,
    format: ReplyFormat,
) -> HandlerResult {
    format.write(call.keyspace.collection(call.key, kind)?.iter(), call.reply)
}

/// HEXISTS and SISMEMBER: `key name`. Replies 1 if the element exists, else 0.
pub(super) fn contains(call: &mut Call<'_, '_, '_>, kind: Kind) -> HandlerResult {
    let found = call.keyspace.collection(call.key, kind)?.get(call.args.get(2));
    call.reply.integer(found.is_some().into());
    Ok(())
}

/// `key name [name ...]`: removes these elements, and replies with how many existed.
pub(super) fn remove(call: &mut Call<'_, '_, '_>, kind: Kind) -> HandlerResult {
    let names = call.args.iter().skip(2);
    let removed = call
        .keyspace
        .alter(call.key, kind, |editor| names.filter(|name| editor.remove(name)).count())?;
    call.reply.count(removed);
    Ok(())
}

/// Pops up to `count` elements into the reply. If the reply would be too long, pops nothing.
pub(crate) fn pop_many(
    editor: &mut Editor<'_>,
    end: End,
    count: usize,
    format: ReplyFormat,
    reply: &mut Reply<'_>,
) -> HandlerResult {
    let indices = end.take_range_from_end(0..editor.read().len(), 0, count);
    format.with_pop_limit().write_range(editor.read(), indices.clone(), end, reply)?;
    editor.cut(indices);
    Ok(())
}

/// Pops one element into the reply, or writes null if the collection is empty.
pub(super) fn pop_one(editor: &mut Editor<'_>, end: End, reply: &mut Reply<'_>) -> HandlerResult {
    let indices = end.take_range_from_end(0..editor.read().len(), 0, 1);
    match editor.read().at(indices.start) {
        Some(element) => write_popped(element.name, reply)?,
        None => reply.null(),
    }
    editor.cut(indices);
    Ok(())
}

/// HSCAN, SSCAN and ZSCAN: `key cursor [MATCH pattern] [COUNT count] [NOVALUES | NOSCORES]`.
pub(super) fn scan(
    call: &mut Call<'_, '_, '_>,
    kind: Kind,
    mut format: ReplyFormat,
) -> HandlerResult {
    let cursor = sweep::parse_cursor(call.args.get(2)).ok_or(BadArgument::InvalidCursor)?;
    let collection = call.keyspace.collection(call.key, kind)?;
    let (mut found, mut next) = (Vec::new(), 0);
    // Redis parses the options only if the key exists.
    if !collection.is_empty() {
        let (pattern, count, only_names) = parse_scan_options(call.args, kind)?;
        if only_names {
            format = ReplyFormat::NAMES;
        }
        next = collection.scan(cursor, count, |element| {
            if glob::matches(pattern, element.name) {
                found.push(element);
            }
        });
    }
    call.reply.array(2);
    call.reply.bulk(itoa::Buffer::new().format(next).as_bytes());
    format.write(found.iter().copied(), call.reply)
}

/// Returns the MATCH pattern and the COUNT of a collection scan, `*` and 10 by default, and whether
/// it omits values or scores.
fn parse_scan_options<'a>(
    args: &Args<'a>,
    kind: Kind,
) -> Result<(&'a [u8], usize, bool), BadArgument> {
    const ONLY_NAMES: &[(Kind, [&str; 2])] =
        &[(Kind::Hash, ["NOVALUES", "HSCAN"]), (Kind::SortedSet, ["NOSCORES", "ZSCAN"])];
    let (mut pattern, mut count, mut only_names) = (&b"*"[..], 10, false);
    let mut words = args.iter().skip(3);
    while let Some(option) = words.next() {
        if let Some((of, names)) = ONLY_NAMES.iter().find(|(_, [name, _])| is_keyword(option, name))
        {
            if *of != kind {
                return Err(BadArgument::OptionOfOtherScan(names));
            }
            only_names = true;
            continue;
        }
        match words.next() {
            Some(word) if is_keyword(option, "match") => pattern = word,
            Some(word) if is_keyword(option, "count") && parse_integer(word)? > 0 => {
                count = parse_integer(word)?;
            }
            _ => return Err(BadArgument::Syntax),
        }
    }
    Ok((pattern, count as usize, only_names))
}
