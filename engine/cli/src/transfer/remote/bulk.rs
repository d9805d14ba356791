//! Lists, reads and writes many keys of one server with pipelining and bounded memory.

use piccolo_resp::client::{Cause, ServerError};
use piccolo_resp::value;

use super::connection::RetryingConnection;
use super::content::{Item, Read};
use super::pages::parse_scan_reply;
use super::socket::{Request, encode_command, is_error};
use crate::transfer::error::ImportError;

/// A pipeline is sent whole before any reply is read, so this is half of a node's limit.
pub(crate) const PIPELINE_COMMANDS_MAX: usize = 2048;
/// The estimated size of the replies to one pipeline, which the server has to buffer.
const PIPELINE_REPLY_BYTES_TARGET: usize = 4 << 20;

/// Passes each page of the selected database's keys to `visit`, optionally only those of one type.
pub(crate) fn scan<E: From<ImportError>>(
    server: &mut RetryingConnection,
    type_name: Option<&str>,
    mut visit: impl FnMut(&mut RetryingConnection, &[&[u8]]) -> Result<(), E>,
) -> Result<(), E> {
    let mut cursor = Some(0);
    while let Some(start) = cursor {
        cursor = scan_page(server, start, type_name, &mut visit)?;
    }
    Ok(())
}

/// One step of [`scan`], which starts with the cursor 0. Returns the next cursor, if there is one.
pub(crate) fn scan_page<E: From<ImportError>>(
    server: &mut RetryingConnection,
    cursor: u64,
    type_name: Option<&str>,
    mut visit: impl FnMut(&mut RetryingConnection, &[&[u8]]) -> Result<(), E>,
) -> Result<Option<u64>, E> {
    let cursor = cursor.to_string();
    // The count is low enough that the server's other clients hardly wait.
    let mut words = vec![&b"SCAN"[..], cursor.as_bytes(), b"COUNT", b"1000"];
    words.extend(type_name.into_iter().flat_map(|name| [b"TYPE", name.as_bytes()]));
    let reply = server.call(&words)?;
    let (next, keys) =
        parse_scan_reply(&reply).ok_or_else(|| server.unexpected_reply_error(&reply))?;
    keys.chunks(PIPELINE_COMMANDS_MAX).try_for_each(|keys| visit(server, keys))?;
    Ok((next != 0).then_some(next))
}

/// Sends the command `name` for each key, and parses the replies.
pub(crate) fn query<T>(
    server: &mut RetryingConnection,
    name: &[&[u8]],
    keys: &[&[u8]],
    parse: impl Fn(&[u8]) -> Option<T>,
) -> Result<Vec<T>, ImportError> {
    let replies = call_each(server, name, keys)?;
    let parse = |reply: &Vec<u8>| parse(reply).ok_or_else(|| server.unexpected_reply_error(reply));
    replies.iter().map(parse).collect()
}

/// The replies to the command `name` for each key, from one pipeline.
pub(crate) fn call_each(
    server: &mut RetryingConnection,
    name: &[&[u8]],
    keys: &[&[u8]],
) -> Result<Vec<Vec<u8>>, ImportError> {
    let requests = keys.iter().map(|&key| encode_command(&[name, &[key]].concat()));
    server.call_all(&requests.collect::<Vec<_>>())
}

/// The memory that each key takes, or a guess if the server does not tell.
pub(crate) fn sizes(
    server: &mut RetryingConnection,
    keys: &[&[u8]],
) -> Result<Vec<usize>, ImportError> {
    let size = |reply: &[u8]| Some(value::integer(reply).map_or(64 << 10, |size| size as usize));
    query(server, &[b"MEMORY", b"USAGE"], keys, size)
}

pub(crate) fn database_size(server: &mut RetryingConnection) -> Result<usize, ImportError> {
    let reply = server.call(&[b"DBSIZE"])?;
    Ok(value::integer(&reply).ok_or_else(|| server.unexpected_reply_error(&reply))? as usize)
}

/// Sends idempotent writes, which may execute in any order.
pub(crate) fn write(
    server: &mut RetryingConnection,
    requests: &[Request],
) -> Result<(), ImportError> {
    for requests in requests.chunks(PIPELINE_COMMANDS_MAX) {
        let replies = server.call_all(requests)?;
        let is_refusal = |reply: &&Vec<u8>| is_error(reply) && !is_gone(reply);
        if let Some(reply) = replies.iter().find(is_refusal) {
            return Err(server.unexpected_reply_error(reply));
        }
    }
    Ok(())
}

/// Reads the keys to their ends. `first` gives the first reads for a key's index and size, and
/// `visit` gets the items of each pipeline with the indices of their keys.
pub(crate) fn read(
    server: &mut RetryingConnection,
    keys: &[&[u8]],
    first: impl Fn(usize, usize) -> Vec<Read>,
    mut visit: impl FnMut(&mut RetryingConnection, &[(usize, Item<'_>)]) -> Result<(), ImportError>,
) -> Result<(), ImportError> {
    let sizes = sizes(server, keys)?;
    // A stack, so that started keys are finished first and few reads hold a page of fields.
    let mut stack = Vec::new();
    for (at, size) in sizes.iter().enumerate() {
        stack.extend(first(at, *size).into_iter().map(|read| (at, read)));
    }
    while !stack.is_empty() {
        let reads = pop_pipeline(&mut stack, &sizes);
        let requests: Vec<_> = reads.iter().map(|(at, read)| read.request(keys[*at])).collect();
        let (replies, mut items) = (server.call_all(&requests)?, Vec::new());
        for ((at, read), reply) in reads.iter().zip(&replies).filter(|(_, reply)| !is_gone(reply)) {
            let (found, next) =
                read.parse(reply).ok_or_else(|| server.unexpected_reply_error(reply))?;
            items.extend(found.into_iter().map(|item| (*at, item)));
            stack.extend(next.into_iter().map(|read| (*at, read)));
        }
        visit(server, &items)?;
    }
    Ok(())
}

fn pop_pipeline(stack: &mut Vec<(usize, Read)>, sizes: &[usize]) -> Vec<(usize, Read)> {
    let mut bytes = 0;
    let fitting = stack.iter().rev().take(PIPELINE_COMMANDS_MAX).take_while(|(at, read)| {
        bytes += read.reply_bytes(sizes[*at]).min(PIPELINE_REPLY_BYTES_TARGET);
        bytes <= PIPELINE_REPLY_BYTES_TARGET
    });
    stack.split_off(stack.len() - fitting.count())
}

/// Whether the reply says that the key has expired or been replaced since it was listed.
pub(crate) fn is_gone(reply: &[u8]) -> bool {
    use ServerError::{Generic, NoGroup, WrongType};
    matches!(ServerError::of_reply(reply), Some(WrongType | NoGroup | Generic(Cause::NoSuchKey)))
}
