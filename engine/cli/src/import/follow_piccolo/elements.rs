//! Copies single fields and members of large collections. The target has no TTLs in them.

use piccolo_resp::value;
use piccolo_schema::collection::Kind;

use crate::import::keys::BATCH_BYTES_TARGET;
use crate::import::target_cluster::Target;
use crate::transfer::error::ImportError;
use crate::transfer::remote::bulk::{self, PIPELINE_COMMANDS_MAX};
use crate::transfer::remote::connection::RetryingConnection;
use crate::transfer::remote::socket::{encode_command, is_wrong_type};

/// The first pipeline of reads is short, since the sizes of the values are unknown.
const FIRST_PIPELINE_COMMANDS: usize = 8;

/// A key, its type, and the name of one of its elements.
pub(super) type Element<'a> = (&'a [u8], Kind, &'a [u8]);

/// Sets or removes each element at the target, as the source has it now. No element may be listed
/// twice, since retries reorder writes. Returns the keys with an element that is too long.
pub(super) fn copy<'a>(
    source: &mut RetryingConnection,
    target: &mut Target,
    mut rest: &[Element<'a>],
) -> Result<Vec<&'a [u8]>, ImportError> {
    let (mut count, mut unfit) = (FIRST_PIPELINE_COMMANDS, Vec::new());
    while !rest.is_empty() {
        let page;
        (page, rest) = rest.split_at(count.min(rest.len()));
        let reads =
            page.iter().map(|&(key, kind, name)| encode_command(&[commands(kind)[0], key, name]));
        let (replies, mut writes) = (source.call_all(&reads.collect::<Vec<_>>())?, Vec::new());
        for (&(key, kind, name), reply) in page.iter().zip(&replies) {
            let [_, set, remove] = commands(kind);
            let words = match (&reply[..], value::bulk(reply)) {
                (b"$-1\r\n" | b":0\r\n", _) => vec![remove, key, name],
                (b":1\r\n", _) => vec![set, key, name],
                (_, Some(value)) if kind == Kind::Hash => vec![set, key, name, value],
                (_, Some(score)) => vec![set, key, score, name],
                // The key was replaced, which marks it whole.
                _ if is_wrong_type(reply) => continue,
                _ => return Err(source.unexpected_reply_error(reply)),
            };
            if words.iter().all(|it| it.len() <= target.string_bytes_max) {
                writes.push(encode_command(&words));
            } else {
                unfit.push(key);
            }
        }
        bulk::write(&mut target.connection, &writes)?;
        let bytes: usize = replies.iter().map(Vec::len).sum();
        count = (count * BATCH_BYTES_TARGET / bytes).clamp(1, PIPELINE_COMMANDS_MAX.min(4 * count));
    }
    Ok(unfit)
}

/// The commands that read, set and remove an element.
fn commands(kind: Kind) -> [&'static [u8]; 3] {
    match kind {
        Kind::Hash => [b"HGET", b"HSET", b"HDEL"],
        Kind::Set => [b"SISMEMBER", b"SADD", b"SREM"],
        _ => [b"ZSCORE", b"ZADD", b"ZREM"],
    }
}
