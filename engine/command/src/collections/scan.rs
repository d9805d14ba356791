//! HSCAN, SSCAN and ZSCAN.

use piccolo_resp::Args;
use piccolo_store::collection::Kind;

use super::reply_format::ReplyFormat;
use crate::arguments::is_keyword;
use crate::bad_argument::{BadArgument, integer};
use crate::call::{Call, Outcome};
use crate::{glob, sweep_options};

/// `key cursor [MATCH pattern] [COUNT count]`
pub(super) fn scan(call: &mut Call<'_, '_, '_>, kind: Kind, format: ReplyFormat) -> Outcome {
    let cursor = sweep_options::cursor(call.args.get(2)).ok_or(BadArgument::Cursor)?;
    let collection = call.keyspace.collection(call.key, kind)?;
    let (mut found, mut next) = (Vec::new(), 0);
    // Redis parses the options only if the key exists.
    if !collection.is_empty() {
        let (pattern, count) = pattern_and_count(call.args)?;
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

fn pattern_and_count<'a>(args: &Args<'a>) -> Result<(&'a [u8], usize), BadArgument> {
    let (mut pattern, mut count) = (&b"*"[..], 10);
    let mut words = args.iter().skip(3);
    while let Some(option) = words.next() {
        match words.next() {
            Some(word) if is_keyword(option, "match") => pattern = word,
            Some(word) if is_keyword(option, "count") && integer(word)? > 0 => {
                count = integer(word)?;
            }
            _ => return Err(BadArgument::Syntax),
        }
    }
    Ok((pattern, count as usize))
}
