//! One pass over the keys of one server.

use piccolo_schema::limits::KEY_BYTES_MAX;

use super::connection::Connection;
use super::error::ImportError;
use super::progress::{Progress, unix_millis};
use super::summary::Reason;
use super::target::{BATCH_BYTES_AIM, Target};
use super::wire::{command, error_code, words};
use crate::resp::value;

/// Few enough that the other clients of the source hardly wait.
const PAGE_KEYS_AIM: &[u8] = b"1000";
/// What stands for the time to live of a key that has none, and of one that is not there.
const LASTING: i64 = -1;
const GONE: i64 = -2;

pub(super) struct Scan<'a> {
    source: &'a mut Connection,
    target: &'a mut Target,
    /// Whether the source has `PEXPIRETIME`, which came with Redis 7.0.
    tells_expiry: bool,
}

impl<'a> Scan<'a> {
    pub(super) fn new(
        source: &'a mut Connection,
        target: &'a mut Target,
    ) -> Result<Self, ImportError> {
        let reply = source.call(&[b"PEXPIRETIME", b"any"])?;
        let tells_expiry = !matches!(error_code(&reply), Some("ERR" | "NOPERM"));
        Ok(Self { source, target, tells_expiry })
    }

    pub(super) fn run(mut self, progress: &mut Progress) -> Result<(), ImportError> {
        let mut cursor = b"0".to_vec();
        loop {
            let reply = self.source.call(&[b"SCAN", &cursor, b"COUNT", PAGE_KEYS_AIM])?;
            let (next, keys) = page(&reply).ok_or_else(|| self.source.unexpected(&reply))?;
            self.copy_page(&keys)?;
            progress.advance(keys.len(), keys.len() as u64);
            if next == b"0" {
                return Ok(());
            }
            cursor = next.to_vec();
        }
    }

    /// Lengths first: a page of long values at once would fill the memory of the source, and ours.
    fn copy_page(&mut self, keys: &[&[u8]]) -> Result<(), ImportError> {
        let (mut strings, mut others, mut bytes) = (Vec::new(), Vec::new(), 0);
        for (&key, reply) in keys.iter().zip(self.ask_each(&[b"STRLEN"], keys)?) {
            match value::integer(&reply).map(|length| length as usize) {
                Some(length) if self.fits(key, length) => {
                    strings.push(key);
                    bytes += length;
                }
                Some(_) => self.target.leave_out(Reason::TooLong(self.target.string_bytes_max)),
                None if error_code(&reply) == Some("WRONGTYPE") => others.push(key),
                None => return Err(self.source.unexpected(&reply)),
            }
            if bytes >= BATCH_BYTES_AIM {
                self.copy_strings(&std::mem::take(&mut strings))?;
                bytes = 0;
            }
        }
        self.copy_strings(&strings)?;
        self.count_others(&others)
    }

    fn copy_strings(&mut self, keys: &[&[u8]]) -> Result<(), ImportError> {
        let (time, since): (&[u8], _) =
            if self.tells_expiry { (b"PEXPIRETIME", 0) } else { (b"PTTL", unix_millis()) };
        let replies = self.ask_each(&[b"GET", time], keys)?;
        for (key, [got, time]) in keys.iter().zip(replies.as_chunks().0) {
            let millis = value::integer(time).ok_or_else(|| self.source.unexpected(time))?;
            let expiry = (millis != LASTING).then(|| millis.saturating_add(since));
            // Anything may have happened to the key since its length was asked.
            match value::bulk(got) {
                _ if millis == GONE || got == b"$-1\r\n" => self.target.leave_out(Reason::Ended),
                Some(value) if self.fits(key, value.len()) => {
                    self.target.put(key, value, expiry)?;
                }
                Some(_) => self.target.leave_out(Reason::TooLong(self.target.string_bytes_max)),
                None if error_code(got) == Some("WRONGTYPE") => self.count_others(&[key])?,
                None => return Err(self.source.unexpected(got)),
            }
        }
        Ok(())
    }

    fn count_others(&mut self, keys: &[&[u8]]) -> Result<(), ImportError> {
        for reply in self.ask_each(&[b"TYPE"], keys)? {
            self.target.leave_out(match reply.as_slice() {
                // A string is a new key by now, which no scan is sure to meet.
                b"+none\r\n" | b"+string\r\n" => Reason::Ended,
                [b'+', ..] => Reason::Type(words(&reply)),
                _ => return Err(self.source.unexpected(&reply)),
            });
        }
        Ok(())
    }

    fn ask_each(&mut self, names: &[&[u8]], keys: &[&[u8]]) -> Result<Vec<Vec<u8>>, ImportError> {
        let commands = keys.iter().flat_map(|key| names.iter().map(|name| command(&[name, key])));
        self.source.call_all(&commands.collect::<Vec<_>>())
    }

    fn fits(&self, key: &[u8], value_bytes: usize) -> bool {
        key.len() <= KEY_BYTES_MAX && key.len().max(value_bytes) <= self.target.string_bytes_max
    }
}

/// The next cursor and the keys in a reply to `SCAN`.
fn page(reply: &[u8]) -> Option<(&[u8], Vec<&[u8]>)> {
    let mut items = value::array_items(reply)?;
    let cursor = value::bulk(items.next()?)?;
    Some((cursor, value::array_items(items.next()?)?.map(value::bulk).collect::<Option<_>>()?))
}
