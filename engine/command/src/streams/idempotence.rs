//! The options IDMP and IDMPAUTO of XADD, with which a producer can repeat it safely, and XCFGSET.

use piccolo_rdb::stream::Idempotence;
use piccolo_resp::Args;
use piccolo_schema::time::UnixMillis;
use piccolo_store::collection::Element;
use piccolo_store::keyspace::{Key, Keyspace};
use ring::digest;
use smallvec::SmallVec;
use xxhash_rust::xxh3::Xxh3Default;

use super::id::Id;
use super::layout::producers::{Fingerprint, MessageRecord};
use super::layout::{Stream, StreamEditor, edit_groups};
use crate::arguments::is_keyword;
use crate::bad_argument::streams::BadStreamArgument;
use crate::bad_argument::{BadArgument, parse_integer};
use crate::call::{Call, HandlerResult};

/// The name, maximum and unit of each setting of XCFGSET (source: redis).
pub(super) const SETTINGS: [(&str, i64, &str); 2] =
    [("IDMP-DURATION", 86_400, "seconds"), ("IDMP-MAXSIZE", 10_000, "entries")];

/// How many expired records one XADD removes. It adds only one, so they cannot accumulate.
const EXPIRED_REMOVALS_MAX: usize = 8;

/// `IDMP producer id | IDMPAUTO producer`
#[derive(Clone, Copy, Debug)]
pub(super) struct IdempotentId<'a> {
    producer: &'a [u8],
    /// `None` if the entry's fields identify the message.
    given: Option<&'a [u8]>,
}

impl<'a> IdempotentId<'a> {
    /// The option at argument `at`, and the index of the argument after it.
    pub(super) fn find(args: &Args<'a>, at: usize) -> Option<(Self, usize)> {
        let has = |name, operands| at + operands < args.len() && is_keyword(args.get(at), name);
        let given = has("idmp", 2).then(|| args.get(at + 2));
        let end = at + 2 + usize::from(given.is_some());
        (given.is_some() || has("idmpauto", 1))
            .then(|| (Self { producer: args.get(at + 1), given }, end))
    }

    pub(super) fn check(self) -> Result<(), BadStreamArgument> {
        match (self.producer, self.given) {
            ([], None) => Err(BadStreamArgument::EmptyOperand("IDMPAUTO", "producer")),
            ([], _) => Err(BadStreamArgument::EmptyOperand("IDMP", "producer")),
            (_, Some([])) => Err(BadStreamArgument::EmptyOperand("IDMP", "idempotent")),
            _ => Ok(()),
        }
    }

    /// Identifies the message with these fields. As in Redis, their order is ignored.
    pub(super) fn message(self, fields: impl Iterator<Item = Element<'a>>) -> Message<'a> {
        if let Some(id) = self.given {
            return Message::named(self.producer, id);
        }
        let mut pairs: SmallVec<[_; 16]> = fields.map(|it| [it.name, it.value]).collect();
        pairs.sort_unstable();
        let named = Message::named(self.producer, &automatic_id(&pairs));
        Message { of_fields: Some(fingerprint(pairs.as_flattened())), ..named }
    }
}

/// A producer's message, and the fingerprints under which a stream may have recorded it.
pub(super) struct Message<'a> {
    producer: &'a [u8],
    idempotent_id: SmallVec<[u8; 64]>,
    of_producer: Fingerprint,
    of_id: Fingerprint,
    /// What IDMPAUTO records. After a RESTORE, the same message is recorded under `of_id`.
    of_fields: Option<Fingerprint>,
}

impl<'a> Message<'a> {
    pub(super) fn named(producer: &'a [u8], id: &[u8]) -> Self {
        let (of_producer, of_id) = (fingerprint(&[producer]), fingerprint(&[id]));
        Self { producer, idempotent_id: id.into(), of_producer, of_id, of_fields: None }
    }

    /// Records that the message is the entry `id`. That replaces its earlier record, or else the
    /// oldest one of a producer at its limit.
    pub(super) fn store(&self, stream: &mut StreamEditor<'_, '_>, id: Id, state: Idempotence) {
        let (view, producer) = (stream.as_stream(), self.of_producer);
        let surplus = || view.oldest_of_at_least(state.ids_per_producer_max as usize, producer);
        if let Some(replaced) = self.record_in(view).or_else(surplus) {
            stream.remove_message_record(replaced);
        }
        let record = MessageRecord { producer, message: self.of_fields.unwrap_or(self.of_id), id };
        stream.add_message_record(
            record,
            Element { name: self.producer, value: &self.idempotent_id },
        );
    }

    fn record_in(&self, stream: Stream<'_>) -> Option<MessageRecord> {
        let find = |message| stream.message_record([self.of_producer, message]);
        self.of_fields.and_then(find).or_else(|| find(self.of_id))
    }
}

/// If the message is a duplicate, counts it and returns the id of the original entry.
pub(super) fn count_if_duplicate(
    keyspace: &mut Keyspace<'_>,
    key: Key<'_>,
    message: &Message<'_>,
) -> Result<Option<Id>, BadArgument> {
    let now = keyspace.now();
    Ok(edit_groups(keyspace, key, |stream| {
        let id = message.record_in(stream.as_stream())?.id;
        let mut state =
            stream.as_stream().idempotence_state().filter(|it| id >= first_live_id(*it, now))?;
        state.duplicate_count = state.duplicate_count.saturating_add(1);
        stream.set_idempotence_state(state);
        Some(id)
    })?)
}

/// Records a message that is no duplicate, and removes records that are no longer needed.
pub(super) fn record_message(
    stream: &mut StreamEditor<'_, '_>,
    message: &Message<'_>,
    id: Id,
    now: UnixMillis,
) {
    let mut state = stream.as_stream().idempotence_state().unwrap_or_default();
    for _ in 0..EXPIRED_REMOVALS_MAX {
        let oldest = stream.as_stream().oldest_message_record();
        let Some(expired) = oldest.filter(|it| it.id < first_live_id(state, now)) else { break };
        stream.remove_message_record(expired);
    }
    message.store(stream, id, state);
    state.added_count = state.added_count.saturating_add(1);
    stream.set_idempotence_state(state);
}

/// The fields for XINFO STREAM. `None` if the stream has never used the feature: some clients fail
/// on fields that they do not know.
pub(super) fn info_fields(stream: Stream<'_>, now: UnixMillis) -> Option<[(&'static str, i64); 6]> {
    let state = stream.idempotence_state()?;
    let counts = stream.message_record_counts(first_live_id(state, now)).filter(|it| *it > 0);
    let (producers, ids) = counts.fold((0, 0), |sums, count| (sums.0 + 1, sums.1 + count as i64));
    Some([
        ("idmp-duration", state.duration_seconds),
        ("idmp-maxsize", state.ids_per_producer_max),
        ("pids-tracked", producers),
        ("iids-tracked", ids),
        ("iids-added", state.added_count),
        ("iids-duplicates", state.duplicate_count),
    ])
}

/// `key [IDMP-DURATION seconds] [IDMP-MAXSIZE count]`. A change removes all records.
pub(super) fn xcfgset(call: &mut Call<'_, '_, '_>) -> HandlerResult {
    edit_groups(call.keyspace, call.key, |stream| {
        if !stream.as_stream().exists() {
            return Err(BadArgument::NoSuchKey);
        }
        let [duration, size] = parse_settings(call.args)?;
        let old = stream.as_stream().idempotence_state().unwrap_or_default();
        let new = Idempotence {
            duration_seconds: duration.unwrap_or(old.duration_seconds),
            ids_per_producer_max: size.unwrap_or(old.ids_per_producer_max),
            ..old
        };
        if new != old {
            stream.remove_all_message_records();
        }
        stream.set_idempotence_state(new);
        call.reply.ok();
        Ok(())
    })?
}

/// The given values of [`SETTINGS`].
fn parse_settings(args: &Args<'_>) -> Result<[Option<i64>; 2], BadArgument> {
    let (mut words, mut values) = (args.iter().skip(2), [None; 2]);
    while let Some(option) = words.next() {
        let index = SETTINGS.iter().position(|(name, ..)| is_keyword(option, name));
        let (index, word) = index.zip(words.next()).ok_or(BadArgument::Syntax)?;
        let (name, max, unit) = SETTINGS[index];
        if values[index].is_some() {
            return Err(BadStreamArgument::RepeatedSetting(name).into());
        } else if !(1..=max).contains(values[index].insert(parse_integer(word)?)) {
            return Err(BadStreamArgument::SettingOutOfRange { name, max, unit }.into());
        }
    }
    if values == [None; 2] { Err(BadStreamArgument::NoSetting.into()) } else { Ok(values) }
}

/// The records of entries with a smaller id have expired.
pub(super) fn first_live_id(state: Idempotence, now: UnixMillis) -> Id {
    Id::new(now.0.saturating_sub((state.duration_seconds as u64).saturating_mul(1000)), 0)
}

/// The idempotent id that Redis 8.8 derives for IDMPAUTO, so that a dump means the same to both.
fn automatic_id(fields: &[[&[u8]; 2]]) -> [u8; 16] {
    let (mut low_sum, mut high_sum, mut parity) = (0_u64, 0_u64, 0);
    for [name, value] in fields {
        let mut hasher = Xxh3Default::new();
        for part in [name, &(name.len() as u64).to_le_bytes()[..], value] {
            hasher.update(part);
        }
        let hash = hasher.digest128();
        low_sum = low_sum.wrapping_add(hash as u64);
        high_sum = high_sum.wrapping_add((hash >> u64::BITS) as u64);
        parity ^= hash;
    }
    let low = low_sum ^ ((parity >> u64::BITS) as u64).rotate_left(1);
    let high = high_sum ^ (parity as u64).rotate_left(1);
    (u128::from(high) << u64::BITS | u128::from(low)).to_le_bytes()
}

/// A collision would drop a message, and an application's users may choose its fields. So the hash
/// is a cryptographic one.
fn fingerprint(parts: &[&[u8]]) -> Fingerprint {
    let mut hash = digest::Context::new(&digest::SHA256);
    for part in parts {
        hash.update(&(part.len() as u32).to_be_bytes());
        hash.update(part);
    }
    *hash.finish().as_ref().first_chunk().expect("SHA-256 has 32 bytes")
}
