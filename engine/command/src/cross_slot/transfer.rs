//! A slot's side of a [`Transfer`].

use piccolo_resp::{Args, Parsed, Reply};
use piccolo_schema::shard_message::{Selection, ShardMessage, Transfer, ValuePart, ValueRead};
use piccolo_store::Entry;
use piccolo_store::collection::{Collection, Element, Kind, Operation, PackedElements};
use piccolo_store::keyspace::Keyspace;
use piccolo_store::records::{Alter, Record};

use crate::bad_argument::BadArgument;
use crate::collections::zrange::RangeQuery;
use crate::run::request_parser;
use crate::streams::SkippedReads;
use crate::{Command, find_internal};

/// The internal command whose flags apply to `body`, if that is a transfer.
pub(crate) fn equivalent_command(body: &[u8]) -> Option<&'static Command> {
    let ShardMessage::Transfer(transfer) = ShardMessage::decode(body)? else { return None };
    find_internal(match transfer {
        Transfer::Write { needs_memory: true, .. } => b"value.put",
        Transfer::Write { .. } => b"value.move",
        _ => b"value.get",
    })
}

/// Executes an internal request that is not in RESP.
#[cold]
#[inline(never)]
pub(crate) fn execute(body: &[u8], keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>) {
    let executed = match ShardMessage::decode(body) {
        Some(ShardMessage::Transfer(Transfer::Read(reads))) => {
            keyspace.set_reading(true);
            let parts: Option<_> = reads.iter().map(|it| read_part(it, keyspace)).collect();
            parts.map(|it| reply.bulk(&ShardMessage::Transfer(Transfer::Parts(it)).encode()))
        }
        Some(ShardMessage::Transfer(Transfer::Write { key, records, .. })) => {
            let restored = keyspace.restore_part(keyspace.key(&key), &records);
            restored.ok().map(|()| reply.count(keyspace.recorded_bytes()))
        }
        _ => None,
    };
    if executed.is_none() {
        BadArgument::Malformed.write(reply);
    }
}

/// `None` if the request is malformed.
fn read_part(read: &ValueRead, keyspace: &mut Keyspace<'_>) -> Option<ValuePart> {
    let (key, mut part) = (keyspace.key(&read.key), ValuePart::default());
    let entry = if read.is_lookup { keyspace.get(key) } else { keyspace.inspect(key) };
    let Some(entry @ Entry { expires, version, .. }) = entry else { return Some(part) };
    if entry.is_collection {
        let collection = keyspace.peek(key).ok()??;
        let (operations, kind) =
            (&select_elements(read, collection, &mut part)?, collection.collection_type());
        Record::Alter(Alter { key: b"", kind, operations, expires, version })
            .write(&mut part.record);
        SkippedReads::of(keyspace, key).update_record(&mut part.record);
    } else {
        let value = select_bytes(read, entry.value, &mut part);
        Record::Put(Entry { key: b"", value, ..entry }).write(&mut part.record);
    }
    Some(part)
}

fn select_bytes<'v>(read: &ValueRead, string: &'v [u8], part: &mut ValuePart) -> &'v [u8] {
    let len = string.len();
    let (start, end) = match read.selection {
        Selection::Whole if len <= read.bytes_max => (0, len),
        Selection::Page(at) => (at as usize, (at as usize).saturating_add(read.bytes_max)),
        _ => (0, 0),
    };
    (part.len, part.bytes, part.next) = (len, len, (end < len).then_some(end as u64));
    &string[start.min(len)..end.min(len)]
}

/// The operations that recreate the selected elements.
fn select_elements(
    &ValueRead { ref selection, bytes_max, .. }: &ValueRead,
    collection: Collection<'_>,
    part: &mut ValuePart,
) -> Option<Vec<u8>> {
    (part.len, part.bytes) = (collection.len(), collection.uncompressed_bytes());
    let mut operations = Vec::new();
    match selection {
        Selection::Whole if part.bytes > bytes_max => part.next = Some(0),
        Selection::Whole => (operations, part.next) = collection.dump_page(0, usize::MAX),
        Selection::Page(at) => (operations, part.next) = collection.dump_page(*at, bytes_max),
        Selection::Named(_)
            if matches!(
                collection.collection_type().kind(),
                None | Some(Kind::List | Kind::Stream)
            ) => {}
        Selection::Named(names) => {
            let find = |Element { name, .. }| Some(Element { name, value: collection.get(name)? });
            let found: Vec<_> = PackedElements(names).filter_map(find).collect();
            part.bytes = found.iter().map(|it| it.value.len()).sum();
            if part.bytes > bytes_max {
                part.next = Some(0);
            } else {
                for element in found {
                    Operation::Set(element).write(&mut operations);
                }
            }
        }
        Selection::PageOfRange(cursor, command) => {
            let mut spans = Vec::new();
            let parsed = request_parser(false).next(command, 0, &mut spans);
            (matches!(parsed, Ok(Parsed::Command { .. })) && spans.len() >= 5).then_some(())?;
            (collection.collection_type() == Kind::SortedSet).then_some(())?;
            let query = RangeQuery::parse_zrangestore(&Args::new(command, &spans)).ok()?;
            let ranks = query.ranks(collection);
            let ranks = ranks.start.max(*cursor as usize).min(ranks.end)..ranks.end;
            for (rank, element) in ranks.clone().zip(collection.range(ranks)) {
                if operations.len() > bytes_max {
                    part.next = Some(rank as u64);
                    break;
                }
                Operation::Set(element).write(&mut operations);
            }
        }
    }
    Some(operations)
}
