//! Decodes and validates a stream.

use std::collections::BTreeMap;

use super::{
    ACTIVE_TIMES_TAG, Consumer, DELETED_FLAG, Group, Idempotence, Pending, SAME_FIELDS_FLAG, State,
    TYPE_ORIGINAL, TYPE_WITH_ACTIVE_TIMES, TYPE_WITH_COUNTERS, TYPE_WITH_IDEMPOTENCE,
    TYPE_WITH_RELEASED, UNKNOWN, halves_of_id, id_from_halves,
};
use crate::elements::{PACKED_BYTES_MAX, parse_number};
use crate::header::RdbDialect;
use crate::packed::{CompactEncoding, PackedCollectionReader};
use crate::payload::PayloadError::{self, Damaged};
use crate::payload::{Source, ensure};

type Result<T> = std::result::Result<T, PayloadError>;

/// Reads the stream in a payload.
#[derive(Debug)]
pub struct StreamReader<'a> {
    source: Source<'a>,
    code: u8,
    entry_count: i64,
    last_entry_id: u128,
}

impl<'a> StreamReader<'a> {
    /// `None` unless the RDB type `code` is a stream.
    pub(crate) fn for_rdb_type(code: u8, format: RdbDialect, source: Source<'a>) -> Option<Self> {
        let is_stream = match code {
            TYPE_ORIGINAL | TYPE_WITH_COUNTERS | TYPE_WITH_ACTIVE_TIMES => true,
            TYPE_WITH_IDEMPOTENCE | TYPE_WITH_RELEASED => format != RdbDialect::Valkey,
            _ => false,
        };
        is_stream.then_some(Self { source, code, entry_count: 0, last_entry_id: 0 })
    }

    /// Passes each entry's id and fields to `visit`, in ascending order, and returns the rest.
    ///
    /// # Errors
    ///
    /// If the stream is damaged, too large or has idempotent ids, or if `visit` fails.
    pub fn read(
        mut self,
        mut visit: impl FnMut(u128, &[[Vec<u8>; 2]]) -> Result<()>,
    ) -> Result<State> {
        let mut first_id = u128::MAX;
        for _ in 0..self.count()? {
            self.node(&mut |id, fields| {
                first_id = first_id.min(id);
                visit(id, fields)
            })?;
        }
        ensure(self.count()? == self.entry_count)?;
        let mut state =
            State { last_id: self.id()?, entries_added: self.entry_count, ..State::default() };
        ensure(state.last_id >= self.last_entry_id)?;
        if self.code >= TYPE_WITH_COUNTERS {
            let _first_id = self.id()?;
            (state.max_deleted_id, state.entries_added) = (self.id()?, self.count()?);
        }
        state.groups = self.repeated(Self::group)?;
        if self.code < TYPE_WITH_COUNTERS {
            // The counter is known for a group at either end of the stream.
            for group in &mut state.groups {
                group.entries_read = match group.last_delivered {
                    id if id == state.last_id => self.entry_count,
                    id if id <= first_id => (id == first_id).into(),
                    _ => UNKNOWN,
                };
            }
        }
        if self.code >= TYPE_WITH_IDEMPOTENCE {
            state.idempotence = self.idempotence()?;
        }
        if self.source.input.read_up_to(ACTIVE_TIMES_TAG.len())? == ACTIVE_TIMES_TAG {
            for consumer in state.groups.iter_mut().flat_map(|group| &mut group.consumers) {
                consumer.active_at_ms = self.time_from(UNKNOWN)?;
            }
        }
        Ok(state)
    }

    fn node(&mut self, visit: &mut impl FnMut(u128, &[[Vec<u8>; 2]]) -> Result<()>) -> Result<()> {
        let base_id = self.source.string()?.try_into().map_err(|_| Damaged)?;
        let [millis, sequence] = halves_of_id(u128::from_be_bytes(base_id));
        let bytes =
            self.source.input.read_string(PACKED_BYTES_MAX)?.ok_or(PayloadError::TooLarge)?;
        let items = PackedCollectionReader::open(CompactEncoding::Listpack, bytes)?;
        let mut node = Node { items, source: &mut self.source };
        let entry_count = node.integer()?.saturating_add(node.integer()?);
        let names = (0..node.integer()?).map(|_| node.string()).collect::<Result<Vec<_>>>()?;
        ensure(node.integer()? == 0)?;
        for _ in 0..entry_count {
            let flags = node.integer()?;
            let id = id_from_halves([
                millis.wrapping_add_signed(node.integer()?),
                sequence.wrapping_add_signed(node.integer()?),
            ]);
            let fields = node.fields((flags & SAME_FIELDS_FLAG != 0).then_some(&names))?;
            if flags & DELETED_FLAG == 0 {
                ensure(id > self.last_entry_id && !fields.is_empty())?;
                (self.last_entry_id, self.entry_count) = (id, self.entry_count + 1);
                visit(id, &fields)?;
            }
        }
        ensure(node.items.read_next_string()?.is_none())
    }

    fn group(&mut self) -> Result<Group> {
        let (name, last_delivered) = (self.source.string()?, self.id()?);
        let entries_read =
            if self.code >= TYPE_WITH_COUNTERS { self.number()? as i64 } else { UNKNOWN };
        let mut unowned = BTreeMap::new();
        for pending in self.repeated(Self::pending)? {
            ensure(unowned.insert(pending.id, pending).is_none())?;
        }
        // The store repeats both names for each pending entry.
        let mut take_pending = |reader: &mut Self, consumer: &[u8]| {
            reader.repeated(|reader| {
                reader.source.charge(2 * (name.len() + consumer.len()))?;
                unowned.remove(&reader.raw_id()?).ok_or(Damaged)
            })
        };
        let consumers = self.repeated(|reader| {
            reader.source.charge(name.len())?;
            let (name, seen_at_ms) = (reader.source.string()?, reader.time_from(0)?);
            let has_active_time = reader.code >= TYPE_WITH_ACTIVE_TIMES;
            let active_at_ms =
                if has_active_time { reader.time_from(UNKNOWN)? } else { seen_at_ms };
            Ok(Consumer { pending: take_pending(reader, &name)?, name, seen_at_ms, active_at_ms })
        })?;
        let released =
            if self.code >= TYPE_WITH_RELEASED { take_pending(self, b"")? } else { Vec::new() };
        ensure(unowned.is_empty() && entries_read >= UNKNOWN)?;
        Ok(Group { name, last_delivered, entries_read, consumers, released })
    }

    fn pending(&mut self) -> Result<Pending> {
        let (id, delivered_at_ms) = (self.raw_id()?, self.time_from(0)?);
        // Redis' counter is unsigned, and can pass the greatest value that a client may set.
        let delivery_count = self.number()?.try_into().unwrap_or(i64::MAX);
        Ok(Pending { id, delivered_at_ms, delivery_count })
    }

    fn idempotence(&mut self) -> Result<Idempotence> {
        let (duration_seconds, ids_per_producer_max) = (self.count()?, self.count()?);
        for _ in 0..self.count()? {
            let _producer = self.source.string()?;
            if self.count()? > 0 {
                return Err(PayloadError::IdempotentIds);
            }
        }
        let (added_count, duplicate_count) = (self.count()?, self.count()?);
        Ok(Idempotence { duration_seconds, ids_per_producer_max, added_count, duplicate_count })
    }

    /// Reads a count, and that many items.
    fn repeated<T>(&mut self, mut read: impl FnMut(&mut Self) -> Result<T>) -> Result<Vec<T>> {
        (0..self.count()?)
            .map(|_| self.source.charge(size_of::<T>()).and_then(|()| read(self)))
            .collect()
    }

    fn number(&mut self) -> Result<u64> {
        Ok(self.source.input.read_length_encoded()?)
    }

    fn count(&mut self) -> Result<i64> {
        self.number()?.try_into().map_err(|_| Damaged)
    }

    fn id(&mut self) -> Result<u128> {
        Ok(id_from_halves([self.number()?, self.number()?]))
    }

    fn raw_id(&mut self) -> Result<u128> {
        Ok(u128::from_be_bytes(self.source.input.read_array()?))
    }

    fn time_from(&mut self, min: i64) -> Result<i64> {
        let time = i64::from_le_bytes(self.source.input.read_array()?);
        ensure(time >= min).map(|()| time)
    }
}

/// The unread items of a node's listpack.
struct Node<'s, 'a> {
    items: PackedCollectionReader,
    source: &'s mut Source<'a>,
}

impl Node<'_, '_> {
    fn integer(&mut self) -> Result<i64> {
        Ok(parse_number(&self.items.read_next_string()?.ok_or(Damaged)?)?)
    }

    fn string(&mut self) -> Result<Vec<u8>> {
        let string = self.items.read_next_string()?.ok_or(Damaged)?;
        self.source.admit(&string).map(|()| string)
    }

    /// Reads the rest of an entry, which has only values if it uses the node's `shared_names`.
    fn fields(&mut self, shared_names: Option<&[Vec<u8>]>) -> Result<Vec<[Vec<u8>; 2]>> {
        let mut fields = Vec::new();
        let item_count = if let Some(names) = shared_names {
            for name in names {
                self.source.admit(name)?;
                fields.push([name.clone(), self.string()?]);
            }
            3 + fields.len()
        } else {
            for _ in 0..self.integer()? {
                fields.push([self.string()?, self.string()?]);
            }
            4 + 2 * fields.len()
        };
        ensure(self.integer()? == item_count as i64).map(|()| fields)
    }
}
