//! GETs of native clients for keys that lie here: answered from the table, with no command between.

use std::sync::LazyLock;

use piccolo_schema::kv;
use piccolo_schema::kv::{Answer, Entry, GetKind, Request, Value};

use super::state::number_of;
use crate::shard::clients::Clients;
use crate::shard::context::Context;
use crate::shard::slots::Slots;
use crate::shard::stream::StreamKey;
use crate::store;

/// The name of the command by which a GET is counted, and which it is if it has to travel.
const NAME: &str = "n.get";

static NUMBER: LazyLock<u16> = LazyLock::new(|| number_of(NAME));

/// Bytes of a frame from which on it has several requests, or a long value. Looking ahead costs
/// more than it gains for one.
const SEVERAL_BYTES: usize = 256;

/// Requests that are looked at ahead at most: what the first needs must not be gone from the caches
/// when the last is fetched.
const AHEAD_MAX: usize = 128;

impl Clients {
    /// Answers a GET if nothing is waited for before it, its slot needs no more care, and what
    /// there is has not ended. Returns false if it has to go the way of other requests.
    pub(super) fn get_here(
        &mut self,
        slots: &mut Slots,
        context: &mut Context,
        key: StreamKey,
        request: &Request<'_>,
        kind: GetKind,
    ) -> bool {
        let session = self.connections.session(key).filter(|session| session.replies.is_empty());
        let database = session.as_ref().map(|session| session.database);
        let place =
            database.and_then(|of| slots.plain_place(context, of.home(request.key), of, false));
        let (Some(session), Some(place)) = (session, place) else { return false };
        let seat = &mut slots.seats[place];
        let hash = context.hasher.hash(request.key);
        if context.memory.policy.counts_uses() {
            seat.table
                .change_uncounted(session.database, |table| table.count_use(hash, request.key));
        }
        let entry = seat.table.open.get(hash, request.key);
        let answer = match entry {
            None => Answer::Absent,
            Some(entry) if entry.is_collection => return false,
            Some(entry) if entry.expires.is_some_and(|at| at <= context.now.wall) => return false,
            Some(entry) => Answer::Entry(told(&entry, kind)),
        };
        let lookups = &mut context.counters.lookups;
        *if entry.is_some() { &mut lookups.hits } else { &mut lookups.misses } += 1;
        context.counters.calls.count_ok(*NUMBER);
        session.last_command = NAME;
        self.say_at_once(key, request.id, answer);
        true
    }
}

/// Asks the processor for what the requests of a frame need, from the one at index `first` on.
pub(super) fn look_ahead(slots: &mut Slots, context: &Context, frame: &[u8], first: u32) {
    if frame.len() < SEVERAL_BYTES {
        return;
    }
    kv::read_keys(frame, first, |key| slots.expect_key(context, key) < AHEAD_MAX);
    slots.prefetch_expected();
}

fn told<'a>(entry: &store::Entry<'a>, kind: GetKind) -> Entry<'a> {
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
    use crate::shard::clients::native::answer::AnswerKind;
    use crate::shard::testing::{connect, leader};

    fn told(shard: &mut Shard, client: StreamKey) -> Vec<u8> {
        shard.clients.write_natives();
        let output = shard.output(client).to_vec();
        shard.sent(client, output.len());
        output
    }

    fn take_keyed(
        shard: &mut Shard,
        client: StreamKey,
        request: &Request<'_>,
        form: AnswerKind,
    ) -> bool {
        shard.clients.take_keyed(&mut shard.slots, &mut shard.around, client, request, b"", form)
    }

    /// The command that a GET becomes where it has to travel is the oracle.
    #[test]
    fn a_get_answered_here_says_what_the_command_says() {
        let at = |wall| Now { wall: UnixMillis(wall), ..Now::default() };
        let mut shard = leader(at(1_000));
        let client = connect(&mut shard);
        let mut said = PREFACE.to_vec();
        kv::write_hello(
            &Hello { protocol: PROTOCOL, features: 0, name: "c", password: b"" },
            &mut said,
        );
        shard.received(client, &said);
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
            assert!(take_keyed(&mut shard, client, &request, AnswerKind::Written));
        }
        told(&mut shard, client);
        for (wall, ended) in [(1_049, false), (1_050, true)] {
            shard.set_now(at(wall));
            for key in ["a", "b", "c", "d"] {
                for kind in [GetKind::Whole, GetKind::Head, GetKind::UpTo(0), GetKind::UpTo(1)] {
                    let request = Request { id: 7, key: key.as_bytes(), op: Op::Get(kind) };
                    let Shard { clients, slots, around, .. } = &mut shard;
                    let here = clients.get_here(slots, &mut around.context, client, &request, kind);
                    let first = told(&mut shard, client);
                    assert!(take_keyed(&mut shard, client, &request, AnswerKind::Entry));
                    let second = told(&mut shard, client);
                    // What has ended is deleted by the first command that meets it.
                    let left = !(ended && key == "b" && matches!(kind, GetKind::Whole));
                    assert_eq!((here, first == second), (left, left), "{key} at {wall}");
                }
            }
        }
    }
}
