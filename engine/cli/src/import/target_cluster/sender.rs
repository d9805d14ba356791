//! Sends the writes of keys, and finds the outcome of each.

use piccolo_resp::client::ServerError;
use piccolo_resp::value;

use super::key_write::{KeyWrite, transaction};
use super::own_value;
use crate::transfer::error::ImportError;
use crate::transfer::remote::connection::{AttemptError, RetryingConnection};
use crate::transfer::remote::socket::{Request, encode_command, is_error};

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Outcome {
    Written,
    /// The key keeps the value that it had.
    Exists,
}

/// Gives `each` the index and the outcome of every write that the target has not refused, in any
/// order. Fails if it has refused one.
pub(super) fn send(
    connection: &mut RetryingConnection,
    writes: &[KeyWrite],
    mut each: impl FnMut(usize, Outcome),
) -> Result<(), ImportError> {
    let (watched, plain): (Vec<_>, Vec<_>) =
        (0..writes.len()).partition(|at| writes[*at].watched_key().is_some());
    if !watched.is_empty() {
        send_watched(connection, writes, watched, &mut each)?;
    }
    let requests: Vec<_> = plain.iter().map(|at| &writes[*at].request).collect();
    let (mut existing, mut refusal) = (Vec::new(), None);
    let unknown_before = connection.unknown_outcome_count;
    connection.pipeline(&requests, |index, reply| match reply {
        b"+OK\r\n" | [b'*', b'1'..=b'9', ..] => each(plain[index], Outcome::Written),
        b"$-1\r\n" => existing.push(plain[index]),
        _ if ServerError::of_reply(reply) == Some(ServerError::KeyExists) => {
            existing.push(plain[index]);
        }
        _ => refusal = Some(reply.to_vec()),
    })?;
    // A repeated write finds the key that its first attempt has created.
    let was_repeated = connection.unknown_outcome_count != unknown_before;
    for at in existing {
        let is_own = was_repeated && own_value::is_in_target(connection, &writes[at])?;
        each(at, if is_own { Outcome::Written } else { Outcome::Exists });
    }
    refusal.map_or(Ok(()), |reply| Err(connection.unexpected_reply_error(&reply)))
}

/// Writes the absent ones among the keys of `pending` in one transaction, which watches them.
fn send_watched(
    connection: &mut RetryingConnection,
    writes: &[KeyWrite],
    mut pending: Vec<usize>,
    each: &mut impl FnMut(usize, Outcome),
) -> Result<(), ImportError> {
    // The keys were absent before a transaction whose outcome is unknown.
    let mut may_be_written = false;
    connection.retry(|connection| {
        loop {
            let keys: Vec<_> = pending.iter().filter_map(|at| writes[*at].watched_key()).collect();
            let mut exists = watch(connection, &keys)?.into_iter();
            if pending.is_empty() {
                return Ok(());
            }
            for at in pending.extract_if(.., |_| exists.next() == Some(true)) {
                each(at, if may_be_written { Outcome::Written } else { Outcome::Exists });
            }
            // An existing key must not stay watched: its writers would abort the transaction.
            if pending.len() == keys.len() {
                break;
            }
        }
        let unknown_before = connection.unknown_outcome_count;
        let request = transaction(pending.iter().map(|at| &writes[*at].request));
        let replies = connection.try_all(&[request]);
        may_be_written |= connection.unknown_outcome_count != unknown_before;
        match &replies?.concat()[..] {
            [b'*', b'1'..=b'9', ..] => {
                for at in &pending {
                    each(*at, Outcome::Written);
                }
                Ok(())
            }
            b"*-1\r\n" => Err(AttemptError::Transient("other clients write the same keys".into())),
            other => Err(AttemptError::Permanent(connection.unexpected_reply_error(other))),
        }
    })
}

/// Makes the connection watch only `keys`, and returns whether each exists.
fn watch(connection: &mut RetryingConnection, keys: &[&[u8]]) -> Result<Vec<bool>, AttemptError> {
    let mut watch = encode_command(&[b"UNWATCH"]);
    if !keys.is_empty() {
        watch.push(&[&[&b"WATCH"[..]], keys].concat());
    }
    let reads = keys.iter().map(|key| encode_command(&[b"EXISTS", key]));
    let requests: Vec<Request> = [watch].into_iter().chain(reads).collect();
    let replies = connection.try_all(&requests)?;
    if let Some(refusal) = replies.iter().find(|it| is_error(it)) {
        return Err(AttemptError::Permanent(connection.unexpected_reply_error(refusal)));
    }
    Ok(replies[1..].iter().map(|reply| value::integer(reply) != Some(0)).collect())
}
