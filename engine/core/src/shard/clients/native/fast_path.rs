//! The fast path for native GETs of local keys: a direct table lookup, with no internal command.

use std::sync::LazyLock;

use piccolo_schema::database::Database;
use piccolo_schema::ids::Slot;
use piccolo_schema::key::Key;
use piccolo_schema::kv;
use piccolo_schema::kv::{Answer, Entry, GetKind, Item, Malformed, Op, Reply, Request, Value};
use piccolo_store as store;

use super::NativeInputHandler;
use super::permissions::check_request;
use super::session::command_number_of;
use crate::shard::clients::connection::Connection;
use crate::shard::context::Context;
use crate::shard::protocol::internal::NATIVE_GET;
use crate::shard::slots::Slots;

static GET_COMMAND_NUMBER: LazyLock<u16> = LazyLock::new(|| command_number_of(NATIVE_GET));

/// The smallest frame whose GETs have their table entries prefetched into the CPU cache.
/// A frame of this size has several requests or a long value. For a single request, prefetching
/// costs more than it gains.
pub(super) const PREFETCH_FRAME_BYTES_MIN: usize = 256;

/// Maximum requests prefetched at once: the first one's data must still be cached when the last
/// one's is prefetched.
const PREFETCH_REQUESTS_MAX: usize = 128;

/// The slot and hash of a key, computed once.
#[derive(Clone, Copy, Default)]
struct SlotAndHash {
    slot: Slot,
    hash: u64,
}

impl SlotAndHash {
    #[inline]
    fn of(context: &Context, key: &[u8]) -> Self {
        Self { slot: context.locator.spread_slot(key), hash: context.hasher.hash(key) }
    }
}

impl NativeInputHandler<'_> {
    /// Answers a GET if no reply is pending before it, its slot allows the fast path, and the entry
    /// has not expired. Returns false if it must take the general path.
    pub(super) fn try_fast_get(&mut self, request: &Request<'_>, kind: GetKind) -> bool {
        let session = self
            .connections
            .session(self.connection_id)
            .filter(|session| session.replies.is_empty());
        let Some(session) = session else { return false };
        let sought = (request.key, SlotAndHash::of(&self.env.context, request.key));
        let Some(answer) =
            look_up_for_fast_get(self.slots, &mut self.env.context, session.database, sought, kind)
        else {
            return false;
        };
        session.info.last_command = NATIVE_GET;
        self.connections.send_native_now(self.connection_id, request.id, answer);
        true
    }

    /// Answers the items of a frame from index `first` on, while each is such a GET and
    /// `requests_left` allows. Returns the index of the next item, if any remains.
    pub(super) fn run_fast_gets(
        &mut self,
        (frame, mut first): (&[u8], u32),
        requests_left: &mut usize,
    ) -> Result<Option<u32>, Malformed> {
        let mut digests = [SlotAndHash::default(); PREFETCH_REQUESTS_MAX];
        loop {
            let prefetched =
                prefetch_requests(self.slots, &self.env.context, frame, first, &mut digests);
            match self.run_prefetched_gets((frame, first), &digests[..prefetched], requests_left)? {
                Some(next)
                    if next == first + PREFETCH_REQUESTS_MAX as u32 && *requests_left > 0 =>
                {
                    first = next;
                }
                next => return Ok(next),
            }
        }
    }

    /// Like [`Self::run_fast_gets`], for the prefetched items, which have `digests`.
    fn run_prefetched_gets(
        &mut self,
        (frame, first): (&[u8], u32),
        digests: &[SlotAndHash],
        requests_left: &mut usize,
    ) -> Result<Option<u32>, Malformed> {
        let is_admitted = self.admits_request(false) && self.env.context.skips_checks;
        let connection = self.connections.get_mut(self.connection_id);
        let connection =
            connection.filter(|connection| is_admitted && connection.session.replies.is_empty());
        let Some(Connection { outbox, session, turn_output_limit, .. }) = connection else {
            return Ok(Some(first));
        };
        let Some(native) = session.native.as_mut().filter(|native| native.has_hello) else {
            return Ok(Some(first));
        };
        let (slots, context) = (&mut *self.slots, &mut self.env.context);
        if context.command_names().is_some() {
            return Ok(Some(first));
        }
        let mut digests = digests.iter().take(*requests_left);
        let next = kv::read_in(frame, first, |database, item| {
            let Item::Request(Request { id, key, op: Op::Get(kind) }) = item else { return false };
            if let Some(user) = &session.login.user
                && check_request(user, database, &Request { id, key, op: Op::Get(kind) }).is_err()
            {
                return false;
            }
            let has_capacity =
                !outbox.is_full() && !outbox.is_longer_than_or_full(*turn_output_limit);
            let Some(&digest) = digests.next().filter(|_| has_capacity) else { return false };
            let Some(answer) = look_up_for_fast_get(slots, context, database, (key, digest), kind)
            else {
                return false;
            };
            native.batch.push(&Reply { id, answer }, &mut outbox.bytes);
            (session.database, session.info.last_command) = (database, NATIVE_GET);
            context.counters.commands += 1;
            *requests_left -= 1;
            true
        });
        self.connections.mark_native_dirty(self.connection_id);
        next
    }
}

/// Looks up the key of a GET and counts the call; `None` if it must take the general path.
#[expect(clippy::inline_always, reason = "moving the answer costs as much as the lookup")]
#[inline(always)]
fn look_up_for_fast_get<'a>(
    slots: &'a mut Slots,
    context: &mut Context,
    database: Database,
    (key, SlotAndHash { slot, hash }): (&[u8], SlotAndHash),
    kind: GetKind,
) -> Option<Answer<'a>> {
    let slot = context.locator.database_slot(database).unwrap_or(slot);
    let slot_index = match slots.slot_index_if_fast_path(context, slot, database, false) {
        Some(slot_index) => {
            if context.memory.policy.counts_reads() {
                let tables = &mut slots.local_slots[slot_index].table;
                tables.modify_without_totals(database, |table| table.count_use(hash, key));
            }
            slot_index
        }
        None if context.settings.has_local_reads() => {
            slots.begin_follower_lookup(context, (slot, database), Key { bytes: key, hash })?
        }
        None => return None,
    };
    let entry = slots.local_slots[slot_index].table.selected.get(hash, key);
    let has_expired =
        |entry: store::Entry<'_>| entry.expires.is_some_and(|at| at <= context.now.wall);
    if entry.is_some_and(|entry| entry.is_collection || has_expired(entry)) {
        return None;
    }
    if context.counters.key_sampler.is_due() {
        context.counters.key_sampler.sample_key(database, Key { bytes: key, hash });
    }
    let lookups = &mut context.counters.key_hits_and_misses;
    *if entry.is_some() { &mut lookups.hits } else { &mut lookups.misses } += 1;
    context.counters.calls.count_ok(*GET_COMMAND_NUMBER);
    Some(entry.map_or(Answer::Absent, |entry| Answer::Entry(to_native_entry(&entry, kind))))
}

/// Prefetches the entries for the requests of a frame, from index `first` on. Returns how many of
/// `digests` it has filled.
fn prefetch_requests(
    slots: &mut Slots,
    context: &Context,
    frame: &[u8],
    first: u32,
    digests: &mut [SlotAndHash; PREFETCH_REQUESTS_MAX],
) -> usize {
    let mut prefetched = 0;
    kv::read_keys(frame, first, |key| {
        let digest = SlotAndHash::of(context, key);
        slots.start_prefetch_for_key(context, digest.slot, digest.hash);
        digests[prefetched] = digest;
        prefetched += 1;
        prefetched < PREFETCH_REQUESTS_MAX
    });
    slots.finish_prefetch();
    prefetched
}

/// Converts an entry. The value is omitted for `Head`, and for `UpTo` if it is longer.
fn to_native_entry<'a>(entry: &store::Entry<'a>, kind: GetKind) -> Entry<'a> {
    let whole = match kind {
        GetKind::Whole => true,
        GetKind::Head => false,
        GetKind::UpTo(bytes) => entry.value.len() as u64 <= u64::from(bytes),
    };
    Entry {
        version: entry.version.packed(),
        expires_at_ms: entry.expires.map_or(0, |at| at.0),
        meta: entry.meta,
        value_bytes: entry.value.len() as u32,
        value: whole.then_some(Value::Here(entry.value)),
    }
}

#[cfg(test)]
mod tests {
    use piccolo_schema::kv::{Condition, Expiry, Hello, Op, PREFACE, PROTOCOL, Set};
    use piccolo_schema::time::{Now, UnixMillis};

    use super::*;
    use crate::shard::Shard;
    use crate::shard::protocol::native::AnswerKind;
    use crate::shard::testing::{connect, leader};
    use crate::shard::transport::ConnectionId;

    fn to_native_entry(shard: &mut Shard, client: ConnectionId) -> Vec<u8> {
        shard.clients.connections.write_native_replies();
        let output = shard.output(client).to_vec();
        shard.sent(client, output.len());
        output
    }

    fn call(shard: &mut Shard, client: ConnectionId) -> NativeInputHandler<'_> {
        shard.clients.native_input_handler(&mut shard.slots, &mut shard.env, client)
    }

    /// The internal command that a forwarded GET becomes is the oracle.
    #[test]
    fn a_fast_path_get_matches_the_internal_command() {
        let at = |wall| Now { wall: UnixMillis(wall), ..Now::default() };
        let mut shard = leader(at(1_000));
        let client = connect(&mut shard);
        let mut input = PREFACE.to_vec();
        kv::write_hello(
            &Hello { protocol: PROTOCOL, features: 0, name: "c", password: b"" },
            &mut input,
        );
        shard.received(client, &input);
        shard.turn();
        let long = vec![b'x'; 300_000];
        let entries = [
            ("a", &b""[..], Expiry::Never),
            ("b", b"b", Expiry::InMs(50)),
            ("c", &long, Expiry::InMs(500)),
        ];
        for (key, value, expiry) in entries {
            let set = Set {
                value: Value::Here(value),
                condition: Condition::Always,
                expiry,
                meta: key.as_bytes(),
            };
            let request = Request { id: 0, key: key.as_bytes(), op: Op::Set(set) };
            assert!(call(&mut shard, client).dispatch_key_request(
                &request,
                b"",
                AnswerKind::Written
            ));
        }
        to_native_entry(&mut shard, client);
        for (wall, expired) in [(1_049, false), (1_050, true)] {
            shard.set_now(at(wall));
            for key in ["a", "b", "c", "d"] {
                for kind in [GetKind::Whole, GetKind::Head, GetKind::UpTo(0), GetKind::UpTo(1)] {
                    let request = Request { id: 7, key: key.as_bytes(), op: Op::Get(kind) };
                    let here = call(&mut shard, client).try_fast_get(&request, kind);
                    let first = to_native_entry(&mut shard, client);
                    assert!(call(&mut shard, client).dispatch_key_request(
                        &request,
                        b"",
                        AnswerKind::Entry
                    ));
                    let second = to_native_entry(&mut shard, client);
                    // The first command that finds an expired key deletes it.
                    let left = !(expired && key == "b" && matches!(kind, GetKind::Whole));
                    assert_eq!((here, first == second), (left, left), "{key} at {wall}");
                }
            }
        }
    }
}
