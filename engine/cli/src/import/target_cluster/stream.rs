//! Writes a stream to the target: with one RESTORE if it is small, and otherwise in parts, of which
//! all but the first have the option MERGE. Redis lacks that option, and gets any stream whole.

mod encoded;

use piccolo_rdb::stream::{Entry, Part, State};
use piccolo_rdb::{Format, encode};
use piccolo_resp::client::{Cause, ServerError};
use piccolo_resp::value;
use piccolo_schema::collection::CHUNK_BYTES_TARGET;

use self::encoded::EncodedEntries;
use super::key_write::KeyWrite;
use super::{KeyCounts, Target};
use crate::import::keys::summary::SkipReason;
use crate::import::keys::{KeySink as _, StreamSink};
use crate::output;
use crate::transfer::error::ImportError;
use crate::transfer::progress::unix_millis;
use crate::transfer::remote::socket::encode_command;

/// At least what a payload needs for a field besides its name and value, or for an entry's id.
const FIELD_OVERHEAD_BYTES: usize = 32;

/// How a target accepts streams.
#[derive(Clone, PartialEq, Eq)]
pub(crate) enum StreamSupport {
    /// It has `RESTORE ... MERGE`.
    InParts,
    /// It has only Redis' RESTORE.
    Whole,
    /// It refuses RESTORE, with this message.
    Refused(String),
}

impl StreamSupport {
    /// Asks the target once, with a RESTORE that has no payload and so changes nothing.
    pub(crate) fn of(target: &mut Target, key: &[u8]) -> Result<Self, ImportError> {
        if let Some(known) = &target.stream_support {
            return Ok(known.clone());
        }
        // So that the refusal of another key is not taken for the reply.
        target.flush()?;
        let probe = encode_command(&[b"RESTORE", key, b"0", b"", b"MERGE"]);
        let support = match target.write_now(probe) {
            Ok(_) => Self::InParts,
            Err(ImportError::Refused(server, why)) => match ServerError::of(&why) {
                ServerError::Generic(Cause::BadPayload) => Self::InParts,
                ServerError::Generic(Cause::Syntax) => Self::Whole,
                // A key that the user may not access says nothing about the command.
                ServerError::NoPermission { is_for_key: true } => {
                    return Err(ImportError::Refused(server, why));
                }
                _ => Self::Refused(why),
            },
            Err(other) => return Err(other),
        };
        Ok(target.stream_support.insert(support).clone())
    }
}

/// Buffers the entries of one stream, and writes them to the target.
pub(crate) struct StreamWriter<'t, 'a> {
    target: &'t mut Target,
    key: &'a [u8],
    expiry: Option<i64>,
    can_merge: bool,
    entries: EncodedEntries,
    /// An upper bound for the payload of `entries`, which only decides where a part ends.
    buffered_bytes: usize,
    /// `None` until the first part is written.
    written_entry_count: Option<usize>,
    state: Option<State>,
    skip_reason: Option<SkipReason>,
}

impl<'t, 'a> StreamWriter<'t, 'a> {
    pub(crate) fn new(
        target: &'t mut Target,
        key: &'a [u8],
        expiry: Option<i64>,
    ) -> Result<Self, ImportError> {
        let support = StreamSupport::of(target, key)?;
        Ok(Self {
            target,
            key,
            expiry,
            can_merge: support == StreamSupport::InParts,
            entries: EncodedEntries::default(),
            buffered_bytes: 0,
            written_entry_count: None,
            state: None,
            skip_reason: match support {
                StreamSupport::Refused(why) => Some(refused(&why)),
                _ => None,
            },
        })
    }

    /// Only such a stream is batched with other keys, since a refusal in a batch ends the import.
    fn is_sure_to_fit(&self, state: &State) -> bool {
        let is_short = |name: &[u8]| name.len() <= u8::MAX.into();
        self.can_merge
            && self.buffered_bytes <= self.part_bytes()
            && state.groups.iter().all(|group| {
                is_short(&group.name) && group.consumers.iter().all(|it| is_short(&it.name))
            })
    }

    fn add_entry(&mut self, entry: Entry) -> Result<(), ImportError> {
        if !self.can_merge
            && !entry.fields.iter().flatten().all(|it| encode::is_portable_in_stream(it))
        {
            let why = "servers encode one of its strings differently: use `piccolo export`";
            self.skip(SkipReason::Stream(why.into()));
        }
        let strings: usize = entry.fields.iter().flatten().map(Vec::len).sum();
        let bytes = strings + (entry.fields.len() + 1) * FIELD_OVERHEAD_BYTES;
        if self.can_merge && self.buffered_bytes + bytes > self.part_bytes() {
            self.write_entries()?;
        } else if self.entries.encoded_bytes() > self.target.argument_bytes_max {
            self.skip_as_too_large();
        }
        if self.skip_reason.is_none() {
            self.entries.push(entry);
            self.buffered_bytes += bytes;
        }
        Ok(())
    }

    /// Writes the buffered entries, with the state of a stream that ends with them.
    fn write_entries(&mut self) -> Result<(), ImportError> {
        let Some(last_id) = self.entries.last_id() else { return Ok(()) };
        let entries_added = (self.written_entry_count.unwrap_or(0) + self.entries.count()) as i64;
        self.write_part(&State { last_id, entries_added, ..State::default() })
    }

    /// Waits for the reply, since retries could reorder the parts.
    fn write_part(&mut self, state: &State) -> Result<(), ImportError> {
        let Some(payload) = self.payload(state) else { return Ok(()) };
        self.target.flush()?;
        let is_written = if self.written_entry_count.is_some() {
            let merge = encode_command(&[b"RESTORE", self.key, b"0", &payload, b"MERGE"]);
            self.target.write_now(merge).map(|_| true)
        } else {
            let write = self.first_write(&payload);
            self.target.write_first_part(self.key, write)
        };
        match is_written {
            Ok(true) => {
                *self.written_entry_count.get_or_insert(0) += self.entries.count();
                self.target.summary.bytes += (self.key.len() + payload.len()) as u64;
            }
            Ok(false) => self.skip(SkipReason::Exists),
            Err(ImportError::Refused(_, why)) => match ServerError::of(&why) {
                ServerError::Generic(Cause::NoSuchKey) => self.skip_as_lost(),
                ServerError::Generic(Cause::BadPayload)
                    if state.oldest_format() == Format::Redis8 =>
                {
                    let why = "it has used XNACK, XCFGSET or idempotent ids, which need Redis 8.8";
                    self.skip(SkipReason::Stream(why.into()));
                }
                _ => self.skip(refused(&why)),
            },
            Err(other) => return Err(other),
        }
        self.entries = EncodedEntries::default();
        self.buffered_bytes = 0;
        Ok(())
    }

    /// The payload of the buffered entries and `state`; `None` if the key is skipped.
    fn payload(&mut self, state: &State) -> Option<Vec<u8>> {
        if self.skip_reason.is_some() {
            return None;
        }
        let format = if self.can_merge { Format::Redis8 } else { state.oldest_format() };
        let payload = self.entries.payload(format, state);
        if payload.len() > self.target.argument_bytes_max {
            self.skip_as_too_large();
            return None;
        }
        Some(payload)
    }

    fn first_write(&self, payload: &[u8]) -> KeyWrite {
        KeyWrite::restore(self.target.existing, self.key, payload, self.expiry)
    }

    /// A target without fsync can lose an acknowledged part and keep the earlier ones.
    fn check_length(&mut self) -> Result<(), ImportError> {
        if self.skip_reason.is_none() && !self.target.is_dry_run {
            let length = self.target.write_now(encode_command(&[b"XLEN", self.key]))?;
            if value::integer(&length).map(|it| it as usize) != self.written_entry_count {
                self.skip_as_lost();
            }
        }
        Ok(())
    }

    /// A payload has room for this many bytes of entries, and as many of groups.
    fn part_bytes(&self) -> usize {
        (CHUNK_BYTES_TARGET / 2).min(self.target.string_bytes_max / 4)
    }

    fn skip_as_too_long(&mut self) {
        self.skip(SkipReason::TooLong(self.target.string_bytes_max));
    }

    fn skip_as_too_large(&mut self) {
        if self.target.info_at_start.is_piccolo() {
            return self.skip_as_too_long();
        }
        self.skip(SkipReason::Stream(format!(
            "it is too large for one RESTORE of {}: raise the target's proto-max-bulk-len, or use \
             `piccolo export`",
            output::bytes(self.target.argument_bytes_max as u64)
        )));
    }

    fn skip_as_lost(&mut self) {
        let has_expired = self.expiry.is_some_and(|at| at <= unix_millis());
        self.skip(if has_expired { SkipReason::Expired } else { SkipReason::LostByTarget });
    }
}

impl StreamSink for StreamWriter<'_, '_> {
    fn add(&mut self, part: Part) -> Result<(), ImportError> {
        match part {
            Part::Entries(entries) => entries.into_iter().try_for_each(|it| self.add_entry(it))?,
            Part::TooLong => self.skip_as_too_long(),
            Part::State(state) => self.state = Some(state),
        }
        Ok(())
    }

    fn skip(&mut self, reason: SkipReason) {
        self.skip_reason.get_or_insert(reason);
    }

    /// Writes the rest. If the stream is skipped, deletes what was written.
    fn finish(mut self) -> Result<(), ImportError> {
        let part_bytes = if self.can_merge { self.part_bytes() } else { usize::MAX };
        let states = self.state.take().map_or(Vec::new(), |it| it.split(part_bytes));
        match &states[..] {
            [] => self.skip(SkipReason::Expired),
            [state] if self.written_entry_count.is_none() && self.is_sure_to_fit(state) => {
                if let Some(payload) = self.payload(state) {
                    let counts = KeyCounts::new(self.key.len() + payload.len(), self.expiry);
                    let write = self.first_write(&payload);
                    return self.target.queue_key_write(write, counts);
                }
            }
            _ => {
                if self.can_merge {
                    self.write_entries()?;
                }
                states.iter().try_for_each(|state| self.write_part(state))?;
                self.check_length()?;
            }
        }
        self.target.finish_key(self.skip_reason, KeyCounts::new(0, self.expiry))
    }
}

fn refused(why: &str) -> SkipReason {
    SkipReason::Stream(format!("the target refused RESTORE: {why}"))
}
