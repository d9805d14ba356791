//! A sweep: a command on every slot, such as DBSIZE, SCAN, KEYS, RANDOMKEY and FLUSHALL.
//!
//! A read asks each shard: about [all its slots](shards), or about
//! [the next few](crate::shard::runtime::shard_query). The remaining slots get their own requests,
//! in windows, so that no shard gets thousands at once.
//!
//! Each slot is answered once, by its leader. So even during slot migrations DBSIZE counts each key
//! exactly once and SCAN misses none.

pub(crate) mod caller;
pub(crate) mod dispatch;
pub(super) mod shards;

use std::collections::VecDeque;
use std::sync::Arc;

use piccolo_command::sweep::{ScanOptions, check_flush_mode};
use piccolo_resp::number::parse_u64;
use piccolo_resp::{Args, value};
use piccolo_schema::database::Database;
use piccolo_schema::ids::Slot;
use piccolo_schema::limits::FRAME_BYTES_TARGET;
use piccolo_schema::locator::Locator;
use piccolo_schema::shard_message::Question;
use piccolo_schema::shard_message::shard_sweep::SweepRead;
use piccolo_store::KeyHasher;
use piccolo_store::slot_set::SlotSet;

use super::cursor::Cursor;
use super::empty_slots::remove_empty_slots;
use super::leader::sweeps::LISTED_KEYS_MAX;
use super::slot_query::KeyNames;
use crate::shard::protocol::failure::Failure;
use crate::shard::protocol::fields::SweepAccess;
use crate::shard::protocol::internal::Internal;
use crate::shard::protocol::step::AttemptIds;
use crate::shard::runtime::shard_query::ShardQuery;
use crate::shard::runtime::task::{OnDisconnect, Task};
use crate::shard::runtime::task_runner::with_shard;
use crate::shard::runtime::{task, wait};
use caller::{SlotCaller, WithoutLocks};
use shards::sweep_shards;

/// Maximum slots queried at once.
const SLOTS_QUERIED_AT_ONCE_MAX: u16 = 256;

/// Fewer slots are queried one by one, since few of them share a shard.
const SLOTS_PER_SHARD_QUERY_MIN: usize = 4;

/// Maximum slots that one SCAN with a filter visits, if there are more keys than slots. It might
/// otherwise examine all keys and return none.
const FILTERED_SCAN_SLOTS_MAX: u16 = 1024;

/// Bytes of keys at which a SCAN page includes no further slot, whatever COUNT is. Far below the
/// frame limit.
const SCAN_PAGE_BYTES_MAX: usize = FRAME_BYTES_TARGET;

/// SCAN searches for empty slots once it has queried this many slots for each key that it has
/// found, and for one more.
const SPARSE_SLOTS_PER_KEY_MIN: usize = 32;

/// RANDOMKEY needs only one key, so it first queries as many slots as a search costs.
const RANDOM_KEY_SLOTS_BEFORE_SEARCH: u16 = 32;

/// After listing this many keys, a sweep lets its shard serve other clients.
const KEYS_PER_TURN: u64 = 1024;

/// The command that a sweep executes.
#[derive(Debug)]
pub(crate) enum SweepKind {
    DbSize,
    FlushDb,
    FlushAll,
    Keys { pattern: Vec<u8> },
    RandomKey { seed: u64 },
    Scan(Scan),
}

/// The parameters of one SCAN call.
#[derive(Debug)]
pub(crate) struct Scan {
    /// Where the scan resumes.
    pub(crate) start_cursor: Cursor,
    /// Approximate number of keys wanted.
    pub(crate) keys_wanted: usize,
    /// Options that are passed to each slot.
    pub(crate) filter_args: Vec<Vec<u8>>,
    /// Approximate number of keys per slot.
    pub(crate) keys_per_slot: usize,
}

impl Scan {
    /// Whether the call ends after [`FILTERED_SCAN_SLOTS_MAX`] slots.
    fn is_bounded(&self) -> bool {
        !self.filter_args.is_empty() && self.keys_per_slot > 0
    }
}

/// What the sweeps of a shard depend on, apart from their arguments.
#[derive(Clone, Debug)]
pub(crate) struct SweepSettings {
    /// The approximate number of keys per slot.
    pub(crate) keys_per_slot: usize,
    /// Each RANDOMKEY takes an id, whose hash is its seed. No other in the cluster has that id.
    pub(crate) seeds: (AttemptIds, KeyHasher),
}

impl SweepSettings {
    /// The sweep for a command, or the error in its arguments.
    pub(crate) fn kind(
        &self,
        sweep: piccolo_command::Sweep,
        args: &Args<'_>,
    ) -> Result<SweepKind, &'static str> {
        use piccolo_command::Sweep::{DbSize, FlushAll, FlushDb, Keys, RandomKey, Scan};
        Ok(match sweep {
            DbSize => SweepKind::DbSize,
            FlushAll => check_flush_mode(args, 1).map(|()| SweepKind::FlushAll)?,
            FlushDb => check_flush_mode(args, 1).map(|()| SweepKind::FlushDb)?,
            Keys => SweepKind::Keys { pattern: args.get(1).to_vec() },
            RandomKey => {
                let (ids, hasher) = &self.seeds;
                SweepKind::RandomKey { seed: hasher.hash(&ids.next().0) }
            }
            Scan => {
                let ScanOptions { cursor, count, match_and_type_args } = ScanOptions::parse(args)?;
                let filter_args = match_and_type_args.into_iter().map(<[u8]>::to_vec).collect();
                self.scan_page(cursor, count, filter_args)
            }
        })
    }

    /// The sweep for the next page of a scan, from cursor `from`.
    pub(crate) fn scan_page(
        &self,
        from: u64,
        keys_wanted: usize,
        filter_args: Vec<Vec<u8>>,
    ) -> SweepKind {
        let (keys_per_slot, start_cursor) = (self.keys_per_slot, Cursor::decode(from));
        SweepKind::Scan(Scan { start_cursor, keys_wanted, filter_args, keys_per_slot })
    }
}

/// A request to every slot.
#[derive(Debug)]
pub(crate) struct Sweep {
    kind: SweepKind,
    database: Database,
    /// The slots to query; `None` means all.
    only_slots: Option<SlotSet>,
    is_spread: bool,
    /// Whether a search for empty slots may still begin.
    may_search: bool,
    /// The next slots, each with its answer if its shard has given one.
    prefetched: VecDeque<(Slot, Option<Vec<u8>>)>,
    /// The next slot to query; `Slot::COUNT` after the last.
    next_slot_number: u16,
    slots_queried: u16,
    /// The keys that KEYS or SCAN has found.
    keys: KeyNames,
    running_flush: Option<Arc<()>>,
}

impl Sweep {
    /// `only_slots` restricts the sweep. So does a single-slot database, except for FLUSHALL.
    pub(crate) fn new(
        kind: SweepKind,
        locator: &Locator,
        database: Database,
        only_slots: Option<SlotSet>,
    ) -> Self {
        let (database, single_slot) = match kind {
            SweepKind::FlushAll => (Database::FIRST, None),
            _ => (database, locator.database_slot(database)),
        };
        let is_allowed = |slot: &Slot| only_slots.as_ref().is_none_or(|it| it.contains(*slot));
        let of_database = single_slot.map(|it| std::iter::once(it).filter(is_allowed).collect());
        let next_slot_number =
            if let SweepKind::Scan(scan) = &kind { scan.start_cursor.slot } else { 0 };
        Self {
            kind,
            database,
            only_slots: of_database.or(only_slots),
            is_spread: single_slot.is_none(),
            may_search: false,
            prefetched: VecDeque::new(),
            next_slot_number,
            slots_queried: 0,
            keys: KeyNames::default(),
            running_flush: None,
        }
    }

    /// Counts a flush of several slots as running until it ends, so that no recording has a part.
    pub(crate) fn counted_in(mut self, running_flushes: &Arc<()>) -> Self {
        self.running_flush = (self.writes() && self.is_spread).then(|| Arc::clone(running_flushes));
        self
    }

    /// Whether the sweep changes entries, as only a flush does.
    pub(crate) fn writes(&self) -> bool {
        matches!(self.kind, SweepKind::FlushAll | SweepKind::FlushDb)
    }

    pub(crate) fn into_task(self) -> Task {
        let writes = self.writes();
        Task::new(OnDisconnect::continue_if(writes), async move {
            let result = self.run(&mut WithoutLocks).await;
            if writes { result.map_err(Failure::for_partial_write) } else { result }
        })
    }

    /// Returns the reply, or the error of a slot.
    #[expect(clippy::redundant_closure_for_method_calls, reason = "a path fixes one lifetime")]
    pub(crate) async fn run<C: SlotCaller>(mut self, caller: &mut C) -> Result<Vec<u8>, C::Error> {
        let sweeps_shards = self.asks_shards();
        self.may_search = sweeps_shards || self.is_spread && !C::HOLDS_LOCKS;
        match self.kind {
            SweepKind::DbSize if sweeps_shards => {
                let (counted, answers) = self.read_all(caller, SweepRead::Count).await?;
                let rest: i64 = answers.iter().filter_map(|it| value::integer(&it.1)).sum();
                Ok(task::reply(|reply| reply.integer(counted as i64 + rest)))
            }
            // A longer request would stall its link.
            SweepKind::Keys { ref pattern }
                if sweeps_shards && pattern.len() <= FRAME_BYTES_TARGET =>
            {
                let read = SweepRead::Keys(pattern.clone());
                let (_, mut answers) = self.read_all(caller, read).await?;
                // The order of the keys must not depend on the leaders.
                answers.sort_by_key(|(slot, _)| *slot);
                for (_, keys) in answers {
                    self.keys.add(&keys, usize::MAX);
                }
                Ok(task::reply(|reply| self.keys.write(reply)))
            }
            SweepKind::DbSize => {
                let mut size = 0;
                while let Some(answers) = self.query_next_window(caller).await? {
                    size += answers.iter().filter_map(|it| value::integer(&it.1)).sum::<i64>();
                }
                Ok(task::reply(|reply| reply.integer(size)))
            }
            SweepKind::FlushDb | SweepKind::FlushAll => {
                while self.query_next_window(caller).await?.is_some() {}
                drop(self.running_flush);
                Ok(task::reply(|reply| reply.ok()))
            }
            SweepKind::Keys { .. } => {
                while let Some(answers) = self.query_next_window(caller).await? {
                    for (_, keys) in answers {
                        self.keys.add(&keys, usize::MAX);
                    }
                }
                Ok(task::reply(|reply| self.keys.write(reply)))
            }
            SweepKind::RandomKey { .. } => {
                while let Some(answers) = self.query_next_window(caller).await? {
                    // Choosing the first answer to arrive would favor the keys of one shard.
                    let mut answers = answers.into_iter().map(|(_, answer)| answer);
                    if let Some(key) = answers.find(|it| value::bulk(it).is_some()) {
                        return Ok(key);
                    }
                }
                Ok(caller.null_reply())
            }
            SweepKind::Scan(ref scan) => {
                let next = self.scan_page(caller, scan.keys_wanted, scan.is_bounded()).await?;
                let cursor = next.map_or(0, Cursor::encode);
                Ok(task::reply(|reply| {
                    reply.array(2);
                    reply.bulk(cursor.to_string().as_bytes());
                    self.keys.write(reply);
                }))
            }
        }
    }

    fn asks_shards(&self) -> bool {
        self.is_spread && !self.writes()
    }

    /// Reads all slots, at their shards if possible. Returns the number of keys that shards have
    /// examined, and the replies for single slots.
    async fn read_all<C: SlotCaller>(
        &mut self,
        caller: &mut C,
        read: SweepRead,
    ) -> Result<(u64, Vec<(Slot, Vec<u8>)>), C::Error> {
        let mut unread = self.only_slots.take().unwrap_or_else(SlotSet::all);
        let mut written = take_from(&mut unread, caller.written_slots());
        let (mut key_count, mut answers, mut asks_shards) = (0, Vec::new(), true);
        while !unread.is_empty() || !written.is_empty() {
            let mut window_len = SLOTS_QUERIED_AT_ONCE_MAX.into();
            if asks_shards {
                let swept = sweep_shards(&read, self.database, &mut unread).await;
                charge_client(swept.matches.iter().map(|(_, keys)| keys.len()).sum());
                answers.extend(swept.matches);
                key_count += swept.key_count;
                if read != SweepRead::Count && swept.key_count >= KEYS_PER_TURN {
                    wait::for_next_turn().await;
                }
                // While one window waits for its commits, the other slots often get theirs.
                asks_shards = swept.slot_count > 0 || answers.is_empty();
                if swept.is_partial && !swept.has_failed {
                    window_len = 0;
                }
            }
            let mut window = std::mem::take(&mut written);
            window.extend(std::iter::from_fn(|| unread.pop()).take(window_len));
            let request = |slot: &Slot| self.request_for(None).to(*slot, self.database);
            let replies = caller.call(window.iter().map(request).collect()).await?;
            answers.extend(window.into_iter().zip(replies));
        }
        Ok((key_count, answers))
    }

    /// Leaves only the slots that may have keys, which include the `written` ones.
    async fn skip_empty_slots(&mut self, written: Vec<Slot>) {
        self.may_search = false;
        let slots = self.only_slots.get_or_insert_with(SlotSet::all);
        let written = take_from(slots, written);
        match self.kind {
            SweepKind::FlushAll => {
                remove_empty_slots(slots, SweepAccess::FlushAll, self.database).await;
            }
            SweepKind::FlushDb => {
                remove_empty_slots(slots, SweepAccess::FlushDatabase, self.database).await;
            }
            _ => _ = sweep_shards(&SweepRead::FindEmpty, self.database, slots).await,
        }
        slots.extend(written);
    }

    /// Collects keys in slot order, up to the wanted count or the page size. Returns where the next
    /// call resumes, which queries the rest of the window again; `None` if the scan is complete.
    async fn scan_page<C: SlotCaller>(
        &mut self,
        caller: &mut C,
        keys_wanted: usize,
        is_bounded: bool,
    ) -> Result<Option<Cursor>, C::Error> {
        while let Some(answers) = self.query_next_window(caller).await? {
            let mut next_slot = None;
            for (slot, answer) in answers {
                let mut parts = value::array_items(&answer).into_iter().flatten();
                let next_key_hash = parts.next().and_then(value::bulk).and_then(parse_u64);
                self.keys.add(parts.next().unwrap_or_default(), usize::MAX);
                if let Some(next_key_hash) = next_key_hash {
                    return Ok(Some(Cursor { slot, next_key_hash }));
                }
                next_slot =
                    (slot + 1 < Slot::COUNT).then_some(Cursor { slot: slot + 1, next_key_hash: 0 });
                if self.keys.count >= keys_wanted || self.keys.encoded.len() >= SCAN_PAGE_BYTES_MAX
                {
                    return Ok(next_slot);
                }
            }
            if is_bounded && self.slots_queried >= FILTERED_SCAN_SLOTS_MAX {
                return Ok(next_slot);
            }
        }
        Ok(None)
    }

    /// The numbers and answers of the next slots, in their order; `None` if no slot is left. Fails
    /// if a slot does.
    async fn query_next_window<C: SlotCaller>(
        &mut self,
        caller: &mut C,
    ) -> Result<Option<Vec<(u16, Vec<u8>)>>, C::Error> {
        if self.prefetched.is_empty() && self.next_slot_number < Slot::COUNT {
            if self.is_search_due() {
                self.skip_empty_slots(caller.written_slots()).await;
                caller.call(Vec::new()).await?;
            }
            self.prefetch().await;
        }
        let (mut window, mut requests) = (Vec::new(), Vec::new());
        let requests_max = self.slots_to_query_at_once().into();
        while let Some((slot, answer)) =
            self.prefetched.pop_front_if(|(_, it)| it.is_some() || requests.len() < requests_max)
        {
            if answer.is_none() {
                requests.push(self.request_for(Some(slot)).to(slot, self.database));
            }
            window.push((slot.number(), answer));
        }
        self.slots_queried += window.len() as u16;
        let mut answers = caller.call(requests).await?.into_iter();
        let complete =
            |(slot, known): (u16, Option<_>)| Some((slot, known.or_else(|| answers.next())?));
        Ok((!window.is_empty()).then(|| window.into_iter().filter_map(complete).collect()))
    }

    /// Chooses the next slots, and gets the answers that their shards give at once.
    async fn prefetch(&mut self) {
        let mut slots: Vec<_> =
            (0..self.slots_to_prefetch()).map_while(|_| self.next_slot()).collect();
        if !self.asks_shards() || slots.len() < SLOTS_PER_SHARD_QUERY_MIN {
            return self.prefetched.extend(slots.into_iter().map(|slot| (slot, None)));
        }
        // A scan that resumes within a slot has a different request there.
        if self.request_for(Some(slots[0])) != self.request_for(None) {
            self.prefetched.push_back((slots.remove(0), None));
        }
        // This shard answers its own part without waiting, and must serve other clients too.
        if self.slots_queried >= SLOTS_QUERIED_AT_ONCE_MAX {
            wait::for_next_turn().await;
        }
        let command = self.request_for(None).encode();
        let query = ShardQuery::send(Question::List, self.database, &slots, |_| command.clone());
        let mut query = query.complete().await;
        self.prefetched.extend((0..).zip(slots).map(|(at, slot)| (slot, query.take_reply(at))));
        charge_client(self.prefetched.iter().flat_map(|(_, answer)| answer).map(Vec::len).sum());
    }

    fn slots_to_prefetch(&self) -> usize {
        let at_once = self.slots_to_query_at_once().into();
        if !self.asks_shards() {
            return at_once;
        }
        let settings = with_shard(|shard| dispatch::sweep_settings(&shard.env.context));
        let slots_for = |keys: usize| keys / (settings.keys_per_slot + 1);
        let queried = usize::from(self.slots_queried);
        let wanted = match &self.kind {
            SweepKind::Scan(scan) => {
                let left = if scan.is_bounded() { FILTERED_SCAN_SLOTS_MAX } else { Slot::COUNT };
                // The keys found so far tell how many slots the missing ones need.
                let missing = scan.keys_wanted.saturating_sub(self.keys.count);
                let expected = missing.saturating_mul(queried) / (self.keys.count + 1);
                slots_for(missing).max(expected).min(usize::from(left).saturating_sub(queried))
            }
            SweepKind::Keys { .. } => usize::MAX,
            _ => 0,
        };
        wanted.min(slots_for(LISTED_KEYS_MAX / 2)).max(at_once)
    }

    /// Whether a search for empty slots is worthwhile now.
    fn is_search_due(&self) -> bool {
        let is_sparse =
            usize::from(self.slots_queried) >= SPARSE_SLOTS_PER_KEY_MIN * (self.keys.count + 1);
        // In a small database, most slots of a large page would be empty.
        let has_large_page = |scan: &Scan| {
            scan.keys_per_slot == 0 && scan.keys_wanted >= SLOTS_QUERIED_AT_ONCE_MAX.into()
        };
        match &self.kind {
            _ if !self.may_search => false,
            SweepKind::Scan(scan) => !scan.is_bounded() && (is_sparse || has_large_page(scan)),
            SweepKind::RandomKey { .. } => self.slots_queried >= RANDOM_KEY_SLOTS_BEFORE_SEARCH,
            _ => true,
        }
    }

    fn slots_to_query_at_once(&self) -> u16 {
        match &self.kind {
            SweepKind::Scan(scan) => {
                let expected = (scan.keys_wanted / scan.keys_per_slot.max(1)).min(63) as u16 + 1;
                // The longer a page takes to fill, the more slots are queried in one round trip.
                expected.max(self.slots_queried / 4).min(SLOTS_QUERIED_AT_ONCE_MAX)
            }
            SweepKind::RandomKey { .. } => 32,
            _ => SLOTS_QUERIED_AT_ONCE_MAX,
        }
    }

    /// Advances to the next slot to query, and returns it; `None` after the last slot.
    fn next_slot(&mut self) -> Option<Slot> {
        loop {
            let number = match self.kind {
                // Start at a random slot and wrap around.
                SweepKind::RandomKey { seed } => {
                    self.next_slot_number.wrapping_add(seed as u16) % Slot::COUNT
                }
                _ => self.next_slot_number,
            };
            let slot = Slot::new(number).filter(|_| self.next_slot_number < Slot::COUNT)?;
            let next =
                self.only_slots.as_ref().map_or(Some(slot), |it| it.first_from(slot.index()));
            let skipped = next.map_or(Slot::COUNT, Slot::number) - number;
            self.next_slot_number = (self.next_slot_number + skipped.max(1)).min(Slot::COUNT);
            if skipped == 0 {
                return Some(slot);
            }
        }
    }

    /// The request for `slot`, or else for any slot in which no scan resumes.
    fn request_for(&self, slot: Option<Slot>) -> Internal<'_> {
        match &self.kind {
            SweepKind::DbSize => Internal::Count,
            SweepKind::FlushDb => Internal::FlushDatabase,
            SweepKind::FlushAll => Internal::FlushAll,
            SweepKind::Keys { pattern } => Internal::Keys { pattern },
            SweepKind::RandomKey { seed } => Internal::RandomKey { seed: *seed },
            SweepKind::Scan(Scan { start_cursor, keys_wanted, filter_args, .. }) => {
                Internal::Scan {
                    from_hash: if Some(start_cursor.slot) == slot.map(Slot::number) {
                        start_cursor.next_key_hash
                    } else {
                        0
                    },
                    count: *keys_wanted,
                    options: filter_args.iter().map(Vec::as_slice).collect(),
                }
            }
        }
    }
}

/// Removes the `wanted` slots from a set, and returns those that it had.
fn take_from(slots: &mut SlotSet, mut wanted: Vec<Slot>) -> Vec<Slot> {
    wanted.retain(|slot| slots.contains(*slot));
    for slot in &wanted {
        slots.remove(*slot);
    }
    wanted
}

/// Counts the answers of shards as memory of the client, as those of slots are counted.
fn charge_client(bytes: usize) {
    with_shard(|shard| {
        let (client, _) = shard.tasks().running;
        shard.connections.add_partial_result_bytes(client, bytes);
    });
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use piccolo_schema::time::Now;

    use super::*;
    use crate::shard::Shard;
    use crate::shard::clients::session::ListenerKind;
    use crate::shard::protocol::encode_command;
    use crate::shard::testing::leader;
    use crate::shard::transport::ConnectionId;

    fn round_trip(shard: &mut Shard, client: ConnectionId, words: &[&[u8]]) -> Vec<u8> {
        shard.received(client, &encode_command(words));
        let mut reply = Vec::new();
        while reply.is_empty() {
            shard.turn();
            reply = shard.output(client).to_vec();
        }
        shard.sent(client, reply.len());
        reply
    }

    /// All keys are in one slot, far more than fit a page. Some clients store the cursor as a
    /// double.
    #[test]
    fn a_scan_finds_every_key_though_its_cursors_are_rounded() {
        let mut shard = leader(Now::default());
        let client = shard.accept_client(([127, 0, 0, 1], 1).into(), ListenerKind::Client);
        let keys: BTreeSet<Vec<u8>> = (0..2000).map(|n| format!("{{s}}{n}").into_bytes()).collect();
        for key in &keys {
            assert_eq!(round_trip(&mut shard, client, &[b"SET", key, b"v"]), b"+OK\r\n");
        }
        let (mut cursor, mut found, mut pages) = (0.0, BTreeSet::new(), 0);
        loop {
            let text = (cursor as u64).to_string();
            let reply = round_trip(&mut shard, client, &[b"SCAN", text.as_bytes()]);
            let parts: Vec<&[u8]> = value::array_items(&reply).unwrap().collect();
            let next = value::bulk(parts[0]).and_then(parse_u64).unwrap();
            assert!(next < 1 << 53, "{next}");
            let page_keys = value::array_items(parts[1]).unwrap().filter_map(value::bulk);
            found.extend(page_keys.map(<[u8]>::to_vec));
            (cursor, pages) = (next as f64, pages + 1);
            if next == 0 {
                break;
            }
        }
        assert!(found == keys && pages < 400, "{} keys in {pages} pages", found.len());
    }

    #[test]
    fn one_call_scans_a_database_with_fewer_keys_than_its_count() {
        let mut shard = leader(Now::default());
        let client = shard.accept_client(([127, 0, 0, 1], 1).into(), ListenerKind::Client);
        for key in [b"a", b"b", b"c", b"d", b"e"] {
            round_trip(&mut shard, client, &[b"SET", key, b"v"]);
        }
        for scan in [&[&b"SCAN"[..], b"0"][..], &[b"SCAN", b"0", b"MATCH", b"?"]] {
            let reply = round_trip(&mut shard, client, scan);
            assert!(reply.starts_with(b"*2\r\n$1\r\n0\r\n*5\r\n"), "{}", reply.escape_ascii());
        }
    }
}
