//! BF.CARD, BF.INFO and BF.DEBUG.

use piccolo_rdb::bloom::{Header, Layer};
use piccolo_store::collection::CollectionType::Bloom;

use super::{Bad, header_of};
use crate::arguments::is_keyword;
use crate::bad_argument::BadArgument;
use crate::call::{Call, HandlerResult};

/// What Redis adds to the size of the bitmap: once, and for each layer.
const FILTER_OVERHEAD_BYTES: u64 = 32;
const LAYER_OVERHEAD_BYTES: u64 = 64;

/// `key`
pub(super) fn card(call: &mut Call<'_, '_, '_>) -> HandlerResult {
    let stored = call.keyspace.collection_of_type(call.key, Bloom)?;
    call.reply.integer(if stored.is_empty() { 0 } else { header_of(stored)?.items as i64 });
    Ok(())
}

/// `key [CAPACITY | SIZE | FILTERS | ITEMS | EXPANSION]`
pub(super) fn info(call: &mut Call<'_, '_, '_>) -> HandlerResult {
    let Call { args, key, ref mut keyspace, ref mut reply } = *call;
    if args.len() > 3 {
        return Err(BadArgument::Arity("bf.info"));
    }
    let all = info_fields(&header_of(keyspace.collection_of_type(key, Bloom)?)?);
    let mut fields = &all[..];
    if let Some(word) = args.iter().nth(2) {
        let chosen = all.iter().find(|(option, ..)| is_keyword(word, option));
        fields = std::slice::from_ref(chosen.ok_or(Bad::UnknownInfoField)?);
    }
    let has_labels = fields.len() > 1 || reply.resp3();
    if has_labels {
        reply.map(fields.len());
    } else {
        reply.array(1);
    }
    for &(_, label, value) in fields {
        if has_labels {
            reply.status(label);
        }
        match value {
            Some(number) => reply.integer(number as i64),
            None => reply.null(),
        }
    }
    Ok(())
}

/// `key`
pub(super) fn debug(call: &mut Call<'_, '_, '_>) -> HandlerResult {
    let header = header_of(call.keyspace.collection_of_type(call.key, Bloom)?)?;
    let width = if header.has(Header::WIDE_HASHES) { 64 } else { 32 };
    let mut lines = vec![format!("size:{}", header.items)];
    for &Layer { bytes, bits, hashes, capacity, items, error_rate, .. } in &header.layers {
        lines.push(format!(
            "bytes:{bytes} bits:{bits} hashes:{hashes} hashwidth:{width} capacity:{capacity} \
             size:{items} ratio:{}",
            format_error_rate(error_rate)
        ));
    }
    call.reply.bulk_array(&lines);
    Ok(())
}

/// The option, label and value of each field.
fn info_fields(header: &Header) -> [(&'static str, &'static str, Option<u64>); 5] {
    let layers = header.layers.len() as u64;
    let capacity = header.layers.iter().map(|it| it.capacity).fold(0, u64::wrapping_add);
    let size = FILTER_OVERHEAD_BYTES + layers * LAYER_OVERHEAD_BYTES + header.bitmap_bytes();
    let expansion = (!header.has(Header::NON_SCALING)).then_some(header.expansion.into());
    [
        ("capacity", "Capacity", Some(capacity)),
        ("size", "Size", Some(size)),
        ("filters", "Number of filters", Some(layers)),
        ("items", "Number of items inserted", Some(header.items)),
        ("expansion", "Expansion rate", expansion),
    ]
}

/// C's `%g`, for a number between 0 and 1.
fn format_error_rate(rate: f64) -> String {
    let rounded = format!("{rate:.5e}");
    let value = rounded.parse().unwrap_or(rate);
    match rounded.split_once("e-") {
        Some((digits, exponent)) if value < 1e-4 => {
            format!("{}e-{exponent:0>2}", digits.trim_end_matches('0').trim_end_matches('.'))
        }
        _ => value.to_string(),
    }
}
