//! Sends operations to the nodes in sub-batches: a sub-batch is a group of operations that are in
//! flight together, and the next sub-batch starts when all are answered. A sub-batch with writes
//! has no key twice, so each key sees its operations in order, even if a node fails.

use std::collections::BTreeSet;

use bytes::Bytes;
use piccolo_schema::kv::{Condition, GetKind, Op, Reason, Value};

use super::body::{BUFFERED_BODY_BYTES_MAX, SMALL_BODY_BYTES_MAX};
use super::errors::{problem_from_answer, problem_from_failure};
use super::service::Service;
use super::write::BodySource;
use crate::http::operation::{Action, Operation};
use crate::http::problem::{Kind, Problem};
use crate::key::Key;
use crate::upstream::answer::{Answer, Entry};
use crate::upstream::batch::{Answers, Call};

/// Bytes that count as one request in a sub-batch's weight: a connection holds 4096 requests, or 16
/// MiB.
const BYTES_COUNTED_AS_ONE_REQUEST: usize =
    piccolo_client::UNANSWERED_BYTES_MAX / piccolo_client::UNANSWERED_MAX;

/// Maximum attempts of `getdel` while the key changes concurrently.
const GETDEL_ATTEMPTS_MAX: usize = 16;

/// Operations that were sent together, and their results.
pub(super) struct SubBatch<'a> {
    pub(super) operations: &'a [Operation<'a>],
    outcome: SubBatchResults,
}

/// The results of a sub-batch: one for each operation, or one for all.
enum SubBatchResults {
    PerOperation(Answers),
    /// One result that applies to every operation of the sub-batch.
    SameForAll(Result<Answer, Problem>),
}

impl<'a> SubBatch<'a> {
    /// A sub-batch in which all operations have the same result.
    pub(super) fn with_same_result(
        operations: &'a [Operation<'a>],
        answer: Result<Answer, Problem>,
    ) -> Self {
        Self { operations, outcome: SubBatchResults::SameForAll(answer) }
    }

    /// The raw answers, for a caller that can use short entries without copying them.
    pub(super) fn answers(&self) -> Option<&Answers> {
        if let SubBatchResults::PerOperation(answers) = &self.outcome {
            Some(answers)
        } else {
            None
        }
    }

    /// Takes the result of the operation at this index. A failure, or an increment that overflows,
    /// becomes a problem.
    pub(super) fn take_result(&mut self, at: usize) -> Result<Answer, Problem> {
        let answer = match &mut self.outcome {
            SubBatchResults::PerOperation(answers) => answers.take(at),
            SubBatchResults::SameForAll(answer) => return answer.clone(),
        };
        match (answer, op(&self.operations[at].action)) {
            // It is the sum that is too large, not the request.
            (Ok(Answer::Refused { reason: Reason::TooLarge, detail }), Op::Increment(_)) => {
                Err(Problem::new(Kind::WrongType, detail))
            }
            (Ok(answer), _) => Ok(answer),
            (Err(failure), op) => Err(problem_from_failure(&failure, !matches!(op, Op::Get(_)))),
        }
    }
}

impl Service {
    /// Runs only the leading `operations` that fit one sub-batch, and returns their owned answers.
    pub(super) async fn sub_batch(
        &self,
        operations: &[Operation<'_>],
    ) -> Vec<Result<Answer, Problem>> {
        let mut sub_batch = self.send_sub_batch(operations).await;
        (0..sub_batch.operations.len()).map(|at| sub_batch.take_result(at)).collect()
    }

    /// Sends the first sub-batch of `operations`, which has at least one of them. Long values are
    /// returned without their bytes, and `getdel` has only done its read.
    pub(super) async fn send_sub_batch<'a>(&self, operations: &'a [Operation<'a>]) -> SubBatch<'a> {
        if let Some(long) = operations.first().filter(|first| self.needs_own_sub_batch(first)) {
            return SubBatch::with_same_result(
                &operations[..1],
                Box::pin(self.write_long_value(long)).await,
            );
        }
        let (sub_batch, weight) = self.first_sub_batch(operations);
        let _permit = match self.admission.acquire_sub_batch_permit(sub_batch.len(), weight).await {
            Ok(permit) => permit,
            Err(busy) => return SubBatch::with_same_result(sub_batch, Err(busy)),
        };
        let answers = self.cluster.call_all(sub_batch).await;
        SubBatch { operations: sub_batch, outcome: SubBatchResults::PerOperation(answers) }
    }

    /// The leading operations that form one sub-batch, and their weight. It ends at the weight
    /// limit and, unless all are reads, before a repeated key or a long value.
    fn first_sub_batch<'a>(&self, operations: &'a [Operation<'a>]) -> (&'a [Operation<'a>], usize) {
        let mut candidates = operations.iter().take(self.admission.sub_batch_weight_max);
        let only_reads = candidates.all(|operation| matches!(operation.action, Action::Get));
        let (mut keys, mut total_weight) = (BTreeSet::new(), 0);
        for (at, next) in operations.iter().enumerate() {
            let value_bytes = if only_reads { 0 } else { next.value_bytes() };
            let weight = 1 + (next.key.len() + value_bytes) / BYTES_COUNTED_AS_ONE_REQUEST;
            let belongs = only_reads || !self.needs_own_sub_batch(next) && keys.insert(&*next.key);
            if at > 0 && (!belongs || total_weight + weight > self.admission.sub_batch_weight_max) {
                return (&operations[..at], total_weight);
            }
            total_weight += weight;
        }
        (operations, total_weight)
    }

    /// Whether the operation's value is above 64 KiB or above `--body-bytes-max`.
    fn needs_own_sub_batch(&self, operation: &Operation<'_>) -> bool {
        operation.value_bytes() as u64 > SMALL_BODY_BYTES_MAX.min(self.body_bytes_max)
    }

    /// Runs a write whose value is too long for a sub-batch, or rejects it if it exceeds the limit.
    async fn write_long_value(&self, operation: &Operation<'_>) -> Result<Answer, Problem> {
        let (key, bytes) = (operation.target(), operation.value_bytes() as u64);
        let (source, put, condition) = match &operation.action {
            Action::Put(value, put, condition) => {
                (BodySource::Memory(Bytes::copy_from_slice(value)), put, condition)
            }
            Action::PutLong(value, put, condition) => {
                (BodySource::Json(value.clone()), put, condition)
            }
            append => {
                check_value_bytes(bytes, BUFFERED_BODY_BYTES_MAX.min(self.body_bytes_max))?;
                return self.try_write(key, op(append)).await;
            }
        };
        check_value_bytes(bytes, self.body_bytes_max)?;
        let _permit = self.admission.acquire_body_permit().await?;
        let set = put.set(Value::Behind(bytes as u32), *condition);
        self.stream_value_to_node(key, set, source).await
    }

    /// `entry` and its value. Downloads both again if the value was not inline. Fails for a value
    /// above 1 MiB.
    pub(super) async fn entry_with_value(
        &self,
        key: Key<'_>,
        mut entry: Entry,
    ) -> Result<(Entry, Bytes), Problem> {
        if let Some(value) = entry.value.take() {
            return Ok((entry, value));
        }
        check_value_fits_json_reply(&entry)?;
        let (entry, mut download) = Box::pin(self.start_value_download(key)).await?;
        check_value_fits_json_reply(&entry)?;
        Ok((entry, download.read_all(self.body_timeout).await?))
    }

    /// `getdel`: deletes exactly the version that was read, so that only one of many concurrent
    /// callers gets the value. Nothing is deleted unless `fits` confirms that the response can hold
    /// the value.
    pub(super) async fn get_and_delete(
        &self,
        key: Key<'_>,
        mut seen: Entry,
        condition: Condition,
        mut fits: impl FnMut(&Entry, &[u8]) -> Result<(), Problem>,
    ) -> Result<(Entry, Bytes), Problem> {
        for _ in 0..GETDEL_ATTEMPTS_MAX {
            let (entry, value) = self.entry_with_value(key, seen).await?;
            let unchanged = Condition::Version(entry.version);
            if ![Condition::Always, Condition::Present, unchanged].contains(&condition) {
                return Err(Problem::version_mismatch(Some(entry.version)));
            }
            fits(&entry, &value)?;
            seen = match self.try_write(key, Op::Delete(unchanged)).await? {
                Answer::Written { .. } => return Ok((entry, value)),
                Answer::Unmet(_) => {
                    self.entry(key, GetKind::UpTo(SMALL_BODY_BYTES_MAX as u32)).await?
                }
                other => return Err(problem_from_answer(other)),
            };
        }
        Err(Problem::new(Kind::Busy, "too many concurrent writes to the key: retry"))
    }
}

impl Call for Operation<'_> {
    fn key(&self) -> Key<'_> {
        self.target()
    }

    fn op(&self) -> Op<'_> {
        op(&self.action)
    }
}

/// The native operation for `action`; for `getdel`, only its read. Panics on `PutLong`.
#[inline]
fn op<'a>(action: &'a Action<'_>) -> Op<'a> {
    match action {
        Action::Get | Action::GetDelete(_) => Op::Get(GetKind::UpTo(SMALL_BODY_BYTES_MAX as u32)),
        Action::Put(value, put, condition) => Op::Set(put.set(Value::Here(value), *condition)),
        Action::PutLong(..) => {
            unreachable!("1 MiB of JSON is at least 128 KiB: never in a sub-batch")
        }
        Action::Delete(condition) => Op::Delete(*condition),
        Action::Increment(by) => Op::Increment(*by),
        Action::Append(value) => Op::Append(value),
        &Action::Expire(expiry, condition) => Op::Expire { expiry, condition },
    }
}

pub(super) fn check_value_bytes(bytes: u64, max: u64) -> Result<(), Problem> {
    if bytes <= max {
        return Ok(());
    }
    let detail = format!("the value has {bytes} bytes: the limit is {max}");
    Err(Problem::new(Kind::BodyTooLarge, detail))
}

/// Fails with `NotAcceptable` if the entry's value is above 1 MiB.
fn check_value_fits_json_reply(entry: &Entry) -> Result<(), Problem> {
    if u64::from(entry.value_bytes) <= BUFFERED_BODY_BYTES_MAX {
        return Ok(());
    }
    Err(Problem::new(
        Kind::NotAcceptable,
        "values above 1 MiB are not available as JSON: GET the key",
    ))
}
