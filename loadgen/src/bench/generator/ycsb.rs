//! YCSB's core workloads, with the commands of its Redis binding: a record is a hash, and a sorted
//! set of all keys serves scans.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io::Write as _;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, PoisonError};

use piccolo_resp::value::integer;
use rand::RngExt as _;

use super::{Generator, InFlight, Plan, Sampler};
use crate::keys::scramble;
use crate::protocol::{
    Answer, NestedResp, bulk_items, encode_command, write_bulk_string, write_length_line,
};
use crate::query::error_text;
use crate::slot_map::SlotMap;
use crate::workload::{YcsbOp, describe_mistake};

/// YCSB's `fieldcount`.
const FIELD_COUNT: u8 = 10;
/// YCSB's `maxscanlength` in workload E.
const SCAN_RECORDS_MAX: u32 = 100;

/// Numbers the records that the threads of a run insert.
#[derive(Debug)]
pub(crate) struct Inserts {
    next: AtomicU64,
    /// All inserts below this number have ended, so reads may choose their records.
    readable: AtomicU64,
    ended_out_of_order: Mutex<BTreeSet<u64>>,
}

impl Inserts {
    fn after(records: u64) -> Self {
        Self {
            next: records.into(),
            readable: records.into(),
            ended_out_of_order: Mutex::default(),
        }
    }

    /// Continues after the target's records, so that a repeated run does not just overwrite.
    pub(crate) fn query(plan: &Plan, slots: &SlotMap) -> Result<Self, String> {
        let (index, wanted) = (index_key(plan), plan.key_count);
        let reply = plan.query(slots.nodes()[slots.leader_of(&index)], &[b"ZCARD", &index])?;
        if let Some(why) = error_text(&reply) {
            let mistake = describe_mistake("zcard", why.as_bytes());
            return Err(mistake.unwrap_or_else(|| format!("cannot count the records: {why}")));
        }
        match integer(&reply).unwrap_or(0) as u64 {
            records if records >= wanted => Ok(Self::after(records)),
            records => Err(format!(
                "{} has {records} of {wanted} YCSB records: lower --keys, or first run `loadgen \
                 load` with the same --workload and --keys",
                plan.target
            )),
        }
    }

    fn end(&self, number: u64) {
        let mut ended = self.ended_out_of_order.lock().unwrap_or_else(PoisonError::into_inner);
        ended.insert(number);
        while ended.remove(&self.readable.load(Ordering::Relaxed)) {
            self.readable.fetch_add(1, Ordering::Relaxed);
        }
    }
}

#[derive(Debug)]
pub(crate) struct YcsbGenerator<'a> {
    sampler: Sampler,
    /// `None` in the load phase, which inserts the records in sequence.
    inserts: Option<&'a Inserts>,
    key_prefix: &'a str,
    index_key: Vec<u8>,
    /// The key of the current request's record.
    record_key: Vec<u8>,
    /// The keys that each scan has yet to read. Its id replaces the key number of its request.
    scans: BTreeMap<u64, VecDeque<Vec<u8>>>,
    last_scan_id: u64,
}

/// One request of an operation.
enum Step {
    ReadRecord,
    WriteField,
    WriteRecord,
    AddToIndex,
    ReadIndex,
}

impl Step {
    fn of(request: &InFlight) -> Self {
        match (op_of(request), request.is_follow_up) {
            (YcsbOp::Read, _) | (YcsbOp::ReadModifyWrite, false) | (YcsbOp::Scan, true) => {
                Self::ReadRecord
            }
            (YcsbOp::Update, _) | (YcsbOp::ReadModifyWrite, true) => Self::WriteField,
            (YcsbOp::Insert, false) => Self::WriteRecord,
            (YcsbOp::Insert, true) => Self::AddToIndex,
            (YcsbOp::Scan, false) => Self::ReadIndex,
        }
    }
}

impl<'a> YcsbGenerator<'a> {
    pub(crate) fn new(plan: &'a Plan, inserts: Option<&'a Inserts>, worker: usize) -> Self {
        Self {
            sampler: Sampler::new(plan, worker),
            inserts,
            key_prefix: plan.key_prefix.as_deref().unwrap_or_default(),
            index_key: index_key(plan),
            record_key: Vec::new(),
            scans: BTreeMap::new(),
            last_scan_id: 0,
        }
    }

    fn set_record_key(&mut self, request: &InFlight) {
        if op_of(request) == YcsbOp::Scan && request.is_follow_up {
            return self.record_key.clone_from(&self.scans[&request.key][0]);
        }
        self.record_key.clear();
        // Writing into a vector cannot fail.
        drop(write!(self.record_key, "{}user{}", self.key_prefix, scramble(request.key)));
    }

    fn write_fields(&mut self, first: u8, count: u8, out: &mut Vec<u8>) {
        out.push(b'*');
        write_length_line(2 + 2 * usize::from(count), out);
        write_bulk_string(b"HMSET", out);
        write_bulk_string(&self.record_key, out);
        for field in first..first + count {
            let mut name = *b"field0";
            name[5] += field;
            write_bulk_string(&name, out);
            write_bulk_string(self.sampler.value(), out);
        }
    }

    /// Moves a scan to its next record. Returns whether there is one.
    fn advance_scan(&mut self, request: &mut InFlight, answer: Answer<'_>) -> bool {
        let mut keys = VecDeque::new();
        if request.is_follow_up {
            keys = self.scans.remove(&request.key).unwrap_or_default();
            keys.pop_front();
        } else if let Answer::Value(array) = answer {
            keys.extend(bulk_items(array).map(Vec::from));
            self.last_scan_id += 1;
            request.key = self.last_scan_id;
        }
        let has_more = answer.is_success() && !keys.is_empty();
        if has_more {
            self.scans.insert(request.key, keys);
        }
        has_more
    }
}

impl Generator for YcsbGenerator<'_> {
    type Protocol = NestedResp;

    fn next_operation(&mut self) -> (u8, u64) {
        let op = self.sampler.operation();
        if let Some(inserts) = self.inserts {
            if op == YcsbOp::Insert as u8 {
                return (op, inserts.next.fetch_add(1, Ordering::Relaxed));
            }
            self.sampler.keys.follow_inserts(inserts.readable.load(Ordering::Relaxed));
        }
        (op, self.sampler.key_number())
    }

    fn routing_key(&mut self, request: &InFlight) -> &[u8] {
        if matches!(Step::of(request), Step::AddToIndex | Step::ReadIndex) {
            return &self.index_key;
        }
        self.set_record_key(request);
        &self.record_key
    }

    fn encode(&mut self, request: &InFlight, _: &mut NestedResp, out: &mut Vec<u8>) {
        self.set_record_key(request);
        let (index, key) = (&self.index_key, &self.record_key);
        match Step::of(request) {
            Step::ReadRecord => encode_command(&[b"HGETALL", key], out),
            Step::WriteField => {
                let field = self.sampler.random.random_range(0..FIELD_COUNT);
                self.write_fields(field, 1, out);
            }
            Step::WriteRecord => self.write_fields(0, FIELD_COUNT, out),
            Step::AddToIndex => encode_command(&[b"ZADD", index, &score(key), key], out),
            Step::ReadIndex => {
                let count = self.sampler.random.random_range(1..=SCAN_RECORDS_MAX).to_string();
                let (from, count) = (&score(key), count.as_bytes());
                encode_command(
                    &[b"ZRANGEBYSCORE", index, from, b"+inf", b"LIMIT", b"0", count],
                    out,
                );
            }
        }
    }

    fn on_answer<'a>(&mut self, request: &mut InFlight, answer: Answer<'a>) -> Option<Answer<'a>> {
        let has_more = match op_of(request) {
            YcsbOp::Read | YcsbOp::Update => false,
            YcsbOp::Insert | YcsbOp::ReadModifyWrite => {
                answer.is_success() && !request.is_follow_up
            }
            YcsbOp::Scan => self.advance_scan(request, answer),
        };
        if has_more {
            request.is_follow_up = true;
            return None;
        }
        if let (YcsbOp::Insert, Some(inserts)) = (op_of(request), self.inserts) {
            inserts.end(request.key);
        }
        Some(answer)
    }
}

fn op_of(request: &InFlight) -> YcsbOp {
    YcsbOp::ALL[usize::from(request.op)]
}

fn index_key(plan: &Plan) -> Vec<u8> {
    format!("{}_indices", plan.key_prefix.as_deref().unwrap_or_default()).into_bytes()
}

/// A key's score in the index: Java's `String.hashCode`.
fn score(key: &[u8]) -> Vec<u8> {
    let add = |hash: i32, byte: &u8| hash.wrapping_mul(31).wrapping_add(i32::from(*byte));
    key.iter().fold(0, add).to_string().into_bytes()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_record_is_readable_once_all_earlier_inserts_have_ended() {
        let inserts = Inserts::after(10);
        for (ended, readable) in [(11, 10), (13, 10), (10, 12), (12, 14)] {
            inserts.end(ended);
            assert_eq!(inserts.readable.load(Ordering::Relaxed), readable);
        }
    }

    #[test]
    fn keys_and_scores_are_those_of_ycsb() {
        assert_eq!([0, 1].map(scramble), [6_284_781_860_667_377_211, 8_517_097_267_634_966_620]);
        assert_eq!(score(b"polygenelubricants"), b"-2147483648");
    }
}
