//! A *take*: one attempt of a blocking command at the leader of its keys.
//!
//! A take that changes keys also stores a *receipt* in the system database, in the same change: its
//! number and its answer. So a shard that gets no answer can repeat the take at any later leader,
//! and no element is popped twice or lost. If the client has gone, the shard *returns* the
//! elements. Where elements depend on a receipt, it is *kept* until the shard acknowledges it.

use piccolo_resp::{Args, Reply, number, value};
use piccolo_schema::database::Database;
use piccolo_schema::ids::{NodeId, Version};
use piccolo_schema::limits::VALUE_BYTES_MAX;
use piccolo_schema::time::UnixMillis;
use piccolo_store::Entry;
use piccolo_store::collection::{Editor, Kind};
use piccolo_store::keyspace::Keyspace;
use piccolo_store::records::Record;

use super::{Awaited, Blocking};
use crate::arguments::End;
use crate::bad_argument::BadArgument;
use crate::call::{Call, HandlerResult};
use crate::collections::score;
use crate::pubsub::directory::ShardAddress;
use crate::spec::Command;
use crate::{events, in_slot, streams};

/// The time after which a receipt expires, in milliseconds. For a kept receipt, it begins with the
/// acknowledgment.
pub const RECEIPT_LIFETIME_MILLIS: u64 = 60_000;

/// The start of the key of a receipt that is kept until `BLOCKED.FORGET` acknowledges it. The
/// address of its shard follows.
pub const KEPT_RECEIPT_PREFIX: &[u8] = b"kept:";

/// The longest answer that a receipt holds unless it is kept. The elements of such a take stay in
/// the database, and the change of a BLMOVE holds its element too.
const STORED_ANSWER_BYTES_MAX: usize = 16 << 20;

/// The longest answer that one entry of a kept receipt holds, since no release decodes a record
/// with a longer value. A longer answer is stored in parts.
const PART_BYTES_MAX: usize = VALUE_BYTES_MAX - size_of::<u64>();

/// The error that a receipt holds in place of an answer that is too long. It is not `UNKNOWN`,
/// after which a take is repeated.
const ANSWER_NOT_STORED: &[u8] = b"-ERR the command was executed, but its reply of more than 16 \
    MiB was lost when the slot's leader changed\r\n";

/// A leader's answer to a take: one attempt of a blocking command.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum TakeAnswer<'a> {
    /// The command has a reply.
    Found {
        /// The expiry of the key that was popped, in Unix milliseconds; 0 if it has none.
        expiry: u64,
        /// The reply for the client.
        reply: &'a [u8],
    },
    /// Nothing was found. For XREAD the array has the last id of each stream.
    Empty(&'a [u8]),
    /// An error reply.
    Error(&'a [u8]),
}

impl<'a> TakeAnswer<'a> {
    /// Decodes an answer: an integer followed by the reply, an array, or an error.
    pub fn parse(answer: &'a [u8]) -> Self {
        match value::first_token(answer) {
            Ok(Some((value::Token::Integer(expiry), end))) => {
                Self::Found { expiry: expiry as u64, reply: &answer[end..] }
            }
            Ok(Some((value::Token::Array(_), _))) => Self::Empty(answer),
            _ => Self::Error(answer),
        }
    }
}

/// Names the replicated record of a take's answer, so that a repeated take pops nothing twice.
#[derive(Clone, Copy, Debug)]
pub struct Receipt<'a> {
    /// The receipt's key in the system database. It has at most one unresolved take at a time.
    pub key: &'a [u8],
    /// The take's sequence number, which rises with each take under the receipt's key.
    pub number: u64,
    /// The take was sent before. The original may still arrive, and must then pop nothing.
    pub is_repeat: bool,
}

impl Receipt<'_> {
    /// The stored answer if this take or a later one was executed.
    pub fn stored_answer(&self, keyspace: &mut Keyspace<'_>) -> Option<Vec<u8>> {
        in_system_database(keyspace, |keyspace| {
            // A later take's answer will do: nothing waits for the answer to an earlier one.
            let answer = self.read(keyspace, self.key)?;
            let parts = part_keys(self.key).map_while(|key| self.read(keyspace, &key));
            Some(parts.reduce(|start, part| [start, part].concat()).unwrap_or(answer))
        })
    }

    /// The record that stores a kept receipt for [`TakeAnswer::Found`] with a short reply.
    pub fn record_of_pop(&self, expiry: u64, reply: &[u8]) -> Vec<u8> {
        let (mut value, mut record) = (self.number.to_le_bytes().to_vec(), Vec::new());
        Reply::new(&mut value, false).integer(expiry.cast_signed());
        value.extend_from_slice(reply);
        Record::Put(Entry::new(self.key, &value, Version::ZERO))
            .write_in(Database::SYSTEM, &mut record);
        record
    }

    /// The answer, or the part of it, under `key`, unless an earlier take has stored it.
    fn read(&self, keyspace: &mut Keyspace<'_>, key: &[u8]) -> Option<Vec<u8>> {
        let (number, answer) = keyspace.get(keyspace.key(key))?.value.split_first_chunk()?;
        (u64::from_le_bytes(*number) >= self.number).then(|| answer.to_vec())
    }

    /// Writes the take's number and answer to the system database.
    fn store(&self, keyspace: &mut Keyspace<'_>, answer: &[u8]) {
        let is_kept = self.key.starts_with(KEPT_RECEIPT_PREFIX);
        let fits = answer.len() <= if is_kept { PART_BYTES_MAX } else { STORED_ANSWER_BYTES_MAX };
        let expires = (!is_kept).then(|| receipt_expiry(keyspace));
        in_system_database(keyspace, |keyspace| {
            remove_parts(keyspace, self.key);
            let mut write = |key: &[u8], bytes: &[u8]| {
                let value = [&self.number.to_le_bytes(), bytes].concat();
                keyspace.put(keyspace.key(key), &value, expires);
            };
            write(self.key, if fits { answer } else { ANSWER_NOT_STORED });
            if is_kept && !fits {
                for (key, part) in part_keys(self.key).zip(answer.chunks(PART_BYTES_MAX)) {
                    write(&key, part);
                }
            }
        });
    }
}

/// The keys of the parts of a receipt's answer, in order.
fn part_keys(receipt_key: &[u8]) -> impl Iterator<Item = Vec<u8>> {
    (0..=u8::MAX).map(move |index| [receipt_key, &[index]].concat())
}

fn remove_parts(keyspace: &mut Keyspace<'_>, receipt_key: &[u8]) {
    part_keys(receipt_key).all(|key| keyspace.remove(keyspace.key(&key)));
}

fn receipt_expiry(keyspace: &Keyspace<'_>) -> UnixMillis {
    UnixMillis(keyspace.now().0 + RECEIPT_LIFETIME_MILLIS)
}

/// The node that has yet to acknowledge this entry of the system database, if it is a kept receipt.
pub fn unacknowledged_by(entry: &Entry<'_>) -> Option<NodeId> {
    let (shard, _) = ShardAddress::decode(entry.key.strip_prefix(KEPT_RECEIPT_PREFIX)?)?;
    entry.expires.is_none().then_some(shard.node)
}

/// Lets the kept receipts of the nodes that `is_gone` names expire, among about `entries_max`
/// entries of the selected system database, starting at hash `from`. Returns where to resume.
pub fn expire_receipts_of_gone_nodes(
    keyspace: &mut Keyspace<'_>,
    from: u64,
    entries_max: usize,
    mut is_gone: impl FnMut(NodeId) -> bool,
) -> Option<u64> {
    let mut stale = Vec::new();
    let next = keyspace.walk(from, entries_max, |entry| {
        if unacknowledged_by(&entry).is_some_and(&mut is_gone) {
            stale.push(entry.key.to_vec());
        }
        true
    });
    keyspace.set_reading(false);
    for key in stale {
        keyspace.set_expires(keyspace.key(&key), Some(receipt_expiry(keyspace)));
    }
    next
}

/// Calls `run` with the system database selected, without counting its lookups.
fn in_system_database<R>(
    keyspace: &mut Keyspace<'_>,
    run: impl FnOnce(&mut Keyspace<'_>) -> R,
) -> R {
    let selected = keyspace.database();
    keyspace.set_reading(false);
    keyspace.select(Database::SYSTEM);
    let result = run(keyspace);
    keyspace.select(selected);
    result
}

/// One attempt of a blocking command whose keys share a slot.
#[derive(Clone, Copy, Debug)]
pub struct Take<'a> {
    /// The command.
    pub command: &'static Command,
    /// Its arguments.
    pub args: Args<'a>,
    /// The parsed keys, timeout and count.
    pub blocking: &'a Blocking,
    /// Whether the client speaks RESP3.
    pub resp3: bool,
    /// Where the answer is stored in case the take is repeated; `None` if the answer cannot be
    /// lost.
    pub receipt: Option<Receipt<'a>>,
    /// Set if memory is full: the error for commands that need memory.
    pub oom_error: Option<&'static str>,
    /// The take must find nothing: all elements of its keys are reserved for clients that have
    /// waited longer, or its own client has gone.
    pub yields: bool,
}

impl Take<'_> {
    /// Executes the take, unless its receipt shows that it was executed. Returns the encoded
    /// [`TakeAnswer`].
    pub fn run(&self, keyspace: &mut Keyspace<'_>) -> Vec<u8> {
        if let Some(answer) = self.receipt.and_then(|receipt| receipt.stored_answer(keyspace)) {
            return answer;
        }
        let mut answer = Vec::with_capacity(256);
        let is_found = !self.yields && self.attempt(keyspace, &mut answer);
        if answer.is_empty() {
            self.write_last_ids(keyspace, &mut Reply::new(&mut answer, false));
        }
        if let Some(receipt) = self.receipt.filter(|receipt| is_found || receipt.is_repeat) {
            receipt.store(keyspace, &answer);
        }
        answer
    }

    /// Runs the command, and returns whether it found something. Leaves `answer` empty if the
    /// command's reply is null.
    fn attempt(&self, keyspace: &mut Keyspace<'_>, answer: &mut Vec<u8>) -> bool {
        if let Some(text) = self.oom_error.filter(|_| self.command.needs_memory()) {
            Reply::new(answer, false).error(text);
            return false;
        }
        let expiry = self.expiry_of_popped_key(keyspace).map_or(0, |at| at.0);
        Reply::new(answer, false).integer(expiry.cast_signed());
        let start = answer.len();
        let reply = &mut Reply::new(answer, self.resp3);
        in_slot::run(self.command, &self.args, &mut 0, keyspace, reply);
        match &answer[start..] {
            b"*-1\r\n" | b"$-1\r\n" | b"_\r\n" => answer.clear(),
            [b'-', ..] => _ = answer.drain(..start),
            _ => return true,
        }
        false
    }

    /// The expiry of the first key that exists, which a pop of its last element deletes.
    fn expiry_of_popped_key(&self, keyspace: &mut Keyspace<'_>) -> Option<UnixMillis> {
        self.blocking.pops_from?;
        keyspace.set_reading(false);
        let expiry = |key| Some(keyspace.get_no_touch(keyspace.key(self.args.get(key)))?.expires);
        self.blocking.keys.clone().find_map(expiry)?
    }

    /// Writes the ids that XREAD's `$` stands for now; an empty array for any other command.
    fn write_last_ids(&self, keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>) {
        let is_xread = self.blocking.awaited == Awaited::Entries;
        let keys = if is_xread { self.blocking.keys.clone() } else { 0..0 };
        reply.array(keys.len());
        for key in keys {
            streams::write_last_id(keyspace, keyspace.key(self.args.get(key)), reply);
        }
    }
}

impl Blocking {
    /// Where popped elements go back if the client has gone: `head`, `tail` or `sorted`. `None` if
    /// the command removes no elements from the database.
    pub fn return_place(&self) -> Option<&'static [u8]> {
        Some(match (self.awaited, self.pops_from?) {
            (Awaited::List, End::Head) => b"head",
            (Awaited::List, End::Tail) => b"tail",
            _ => b"sorted",
        })
    }
}

/// `BLOCKED.FORGET receipt number`: frees a stored answer that its shard has received. The number
/// stays until the receipt expires, since it may still have to stop a delayed take.
pub(crate) fn forget_answer(args: &Args<'_>, keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>) {
    let number = number::parse_u64(args.get(2)).unwrap_or(0);
    let key = keyspace.key(args.get(1));
    let stored = keyspace.get(key).and_then(|entry| entry.value.first_chunk().copied());
    if stored.is_some_and(|stored| u64::from_le_bytes(stored) <= number) {
        keyspace.put(key, &number.to_le_bytes(), Some(receipt_expiry(keyspace)));
        remove_parts(keyspace, args.get(1));
    }
    reply.ok();
}

/// `BLOCKED.RETURN receipt place expiry reply`: puts the elements of a pop's reply back, unless the
/// receipt shows that this was done.
pub(crate) fn return_elements(call: &mut Call<'_, '_, '_>) -> HandlerResult {
    let Call { args, keyspace, reply, .. } = call;
    let receipt = Receipt { key: args.get(1), number: 0, is_repeat: false };
    if receipt.stored_answer(keyspace).is_none() {
        let expiry = number::parse_u64(args.get(3)).ok_or(BadArgument::Malformed)?;
        put_back(keyspace, args.get(2), (expiry > 0).then_some(UnixMillis(expiry)), args.get(4))?;
        receipt.store(keyspace, b"");
    }
    reply.ok();
    Ok(())
}

/// Undoes a pop. A key that the pop deleted gets its expiry again.
fn put_back(
    keyspace: &mut Keyspace<'_>,
    place: &[u8],
    expiry: Option<UnixMillis>,
    popped: &[u8],
) -> HandlerResult {
    let words = key_and_elements(popped);
    let (key, elements) = words.split_first().ok_or(BadArgument::Malformed)?;
    let key = keyspace.key(key);
    let was_deleted = keyspace.get_no_touch(key).is_none();
    let (kind, event) = match place {
        b"head" => (Kind::List, (b'l', "lpush")),
        b"tail" => (Kind::List, (b'l', "rpush")),
        _ => (Kind::SortedSet, (b'z', "zadd")),
    };
    let insert = |editor: &mut Editor<'_>| {
        if kind == Kind::List {
            for element in elements.iter().rev() {
                editor.insert(if place == b"head" { 0 } else { editor.read().len() }, element);
            }
            return;
        }
        for [member, score] in elements.as_chunks().0.iter().rev() {
            // A member that was added again since keeps its newer score.
            if let (None, Some(score)) = (editor.read().score(member), score::parse(score)) {
                editor.set_score(member, score);
            }
        }
    };
    events::store_and_notify(keyspace, key, event, |keyspace| keyspace.alter(key, kind, insert))?;
    if was_deleted && expiry.is_some() {
        keyspace.set_expires(key, expiry);
        events::notify(keyspace, b'g', "expire", key);
    }
    Ok(())
}

/// The key in a pop's reply, and then the elements in the order in which they were popped. Each
/// member of a sorted set is followed by its score.
pub fn key_and_elements(reply: &[u8]) -> Vec<&[u8]> {
    flatten_reply(reply, 3)
}

/// The strings and doubles of a reply, in order, from at most `depth` levels of arrays.
fn flatten_reply(reply: &[u8], depth: usize) -> Vec<&[u8]> {
    match (value::array_items(reply), reply) {
        (Some(items), _) if depth > 0 => {
            items.flat_map(|item| flatten_reply(item, depth - 1)).collect()
        }
        (_, [b',', double @ ..]) => vec![double.trim_ascii_end()],
        _ => value::bulk(reply).into_iter().collect(),
    }
}
