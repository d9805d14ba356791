//! Collects the answers to a batch of requests. The waiting task is woken only once, and short
//! entries share one buffer.

use std::cell::RefCell;
use std::future::poll_fn;
use std::rc::{Rc, Weak};
use std::task::{Poll, Waker};

use piccolo_schema::ids::Slot;
use piccolo_schema::kv::{self, Value};

use crate::upstream::answer::{Answer, Failure};

/// Maximum length of a short value. A longer value costs more to move, when the shared buffer
/// grows, than to allocate separately.
const SHORT_VALUE_BYTES_MAX: usize = 1 << 10;

/// An answer for each request, in the order of the requests.
#[derive(Debug, Default)]
pub(crate) struct Answers {
    by_request: Vec<StoredAnswer>,
    /// The metadata and values of all short entries, back to back.
    short_values_buffer: Vec<u8>,
}

/// The answer to one request of a batch, kept until the waiting task takes it.
#[derive(Debug)]
enum StoredAnswer {
    /// No answer has arrived, or it was taken.
    Missing,
    /// An entry whose metadata and short value are in the shared buffer.
    Short {
        version: u64,
        expires_at_ms: u64,
        /// Offsets into the shared buffer: start of the metadata, start of the value, end.
        bounds: [u32; 3],
    },
    /// A failure, or any answer other than an entry with a short value.
    Other(Box<Result<Answer, Failure>>),
}

impl Answers {
    /// The answer at this index, if it is an entry with a short value.
    #[inline]
    pub(crate) fn short(&self, index: usize) -> Option<kv::Entry<'_>> {
        let StoredAnswer::Short { version, expires_at_ms, bounds } = self.by_request[index] else {
            return None;
        };
        let [start, middle, end] = bounds.map(|bound| bound as usize);
        let (meta, value) =
            (&self.short_values_buffer[start..middle], &self.short_values_buffer[middle..end]);
        let (value_bytes, value) = (value.len() as u32, Some(Value::Here(value)));
        Some(kv::Entry { version, expires_at_ms, meta, value_bytes, value })
    }

    /// Total bytes of all short values and their metadata.
    pub(crate) fn short_bytes(&self) -> usize {
        self.short_values_buffer.len()
    }

    /// The answer at this index, unless it is [short](Self::short).
    pub(crate) fn other(&self, index: usize) -> Option<&Result<Answer, Failure>> {
        if let StoredAnswer::Other(answer) = &self.by_request[index] { Some(answer) } else { None }
    }

    /// Returns the answer at this index. A short entry is copied; any other answer is moved out, so
    /// that taking it again gives `Failure::Timeout`.
    ///
    /// # Errors
    ///
    /// The request got no answer.
    pub(crate) fn take(&mut self, index: usize) -> Result<Answer, Failure> {
        if let Some(entry) = self.short(index) {
            return Ok(Answer::of(&kv::Answer::Entry(entry)));
        }
        match std::mem::replace(&mut self.by_request[index], StoredAnswer::Missing) {
            StoredAnswer::Other(answer) => *answer,
            _ => Err(Failure::Timeout),
        }
    }

    /// Stores `answer` at this index. An entry with a short inline value goes into the shared
    /// buffer.
    #[inline]
    fn store(&mut self, index: usize, answer: &kv::Answer<'_>) {
        self.by_request[index] = match answer {
            kv::Answer::Entry(entry @ kv::Entry { value: Some(Value::Here(value)), .. })
                if value.len() <= SHORT_VALUE_BYTES_MAX =>
            {
                let start = self.short_values_buffer.len();
                if start == 0 {
                    // Values that are read together usually have similar lengths.
                    self.short_values_buffer.reserve(
                        (entry.meta.len() + value.len()) * (self.by_request.len() - index),
                    );
                }
                self.short_values_buffer.extend_from_slice(entry.meta);
                self.short_values_buffer.extend_from_slice(value);
                let bounds = [start, start + entry.meta.len(), self.short_values_buffer.len()];
                let bounds = bounds.map(|bound| bound as u32);
                StoredAnswer::Short {
                    version: entry.version,
                    expires_at_ms: entry.expires_at_ms,
                    bounds,
                }
            }
            other => StoredAnswer::Other(Box::new(Ok(Answer::of(other)))),
        };
    }

    /// Placeholders for `count` unanswered requests.
    pub(crate) fn all_unanswered(count: usize) -> Self {
        let by_request = (0..count).map(|_| StoredAnswer::Missing).collect();
        Self { by_request, ..Self::default() }
    }
}

/// Collects answers as they arrive. Dropping it discards the answers but cancels no request.
#[derive(Debug)]
pub(crate) struct AnswerCollector(Rc<RefCell<CollectorState>>);

/// The answers of a batch so far, and the task that waits for the rest.
#[derive(Debug)]
struct CollectorState {
    answers: Answers,
    /// The number of requests that have no answer yet.
    pending_count: usize,
    waker: Option<Waker>,
}

impl AnswerCollector {
    /// A collector in which each answer that arrives overwrites the one at its index in `answers`.
    pub(crate) fn new(answers: Answers) -> Self {
        Self(Rc::new(RefCell::new(CollectorState { answers, pending_count: 0, waker: None })))
    }

    /// Registers requests whose answers will arrive in this order.
    pub(crate) fn register(&self, requests: Vec<RequestIndexAndSlot>) -> PendingRequests {
        self.0.borrow_mut().pending_count += requests.len();
        PendingRequests { collector_state: Rc::downgrade(&self.0), remaining: requests.into_iter() }
    }

    /// Records why a request could not be sent.
    pub(crate) fn fail(&self, request_ref: RequestIndexAndSlot, failure: Failure) {
        self.register(vec![request_ref]).complete_next(Err(failure));
    }

    /// Waits until every registered request has an answer or a failure.
    pub(crate) async fn wait_for_all(self) -> Answers {
        poll_fn(|cx| {
            let mut state = self.0.borrow_mut();
            if state.pending_count == 0 {
                return Poll::Ready(std::mem::take(&mut state.answers));
            }
            state.waker = Some(cx.waker().clone());
            Poll::Pending
        })
        .await
    }
}

/// Identifies one request of a batch by its index.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RequestIndexAndSlot {
    index: u32,
    /// The slot of the request's key, if it has a key.
    slot: Option<Slot>,
}

impl RequestIndexAndSlot {
    pub(crate) fn new(index: usize, slot: Option<Slot>) -> Self {
        Self { index: index as u32, slot }
    }

    pub(crate) fn index(self) -> usize {
        self.index as usize
    }
}

/// The requests of a batch that await answers on one connection, oldest first.
#[derive(Debug)]
#[must_use = "the batch waits until these requests are completed"]
pub(crate) struct PendingRequests {
    collector_state: Weak<RefCell<CollectorState>>,
    remaining: std::vec::IntoIter<RequestIndexAndSlot>,
}

impl PendingRequests {
    pub(crate) fn is_complete(&self) -> bool {
        self.remaining.len() == 0
    }

    pub(crate) fn oldest_request_slot(&self) -> Option<Slot> {
        self.remaining.as_slice().first()?.slot
    }

    /// Stores `result` for the oldest request, and wakes the collector if it was the batch's last.
    /// The result is discarded if the collector was dropped.
    #[expect(clippy::inline_always, reason = "mostly optimized out for a short entry")]
    #[inline(always)]
    pub(crate) fn complete_next(&mut self, result: Result<&kv::Answer<'_>, Failure>) {
        let (Some(request_ref), Some(state)) =
            (self.remaining.next(), self.collector_state.upgrade())
        else {
            return;
        };
        let mut state = state.borrow_mut();
        match result {
            Ok(answer) => state.answers.store(request_ref.index(), answer),
            Err(failure) => {
                state.answers.by_request[request_ref.index()] =
                    StoredAnswer::Other(Box::new(Err(failure)));
            }
        }
        state.pending_count -= 1;
        if state.pending_count == 0
            && let Some(waker) = state.waker.take()
        {
            waker.wake();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;
    use std::task::Context;

    use super::*;

    fn entry(value: &[u8]) -> kv::Answer<'_> {
        let (value_bytes, value) = (value.len() as u32, Some(Value::Here(value)));
        kv::Answer::Entry(kv::Entry {
            version: 3,
            expires_at_ms: 4,
            meta: b"a/b",
            value_bytes,
            value,
        })
    }

    #[test]
    fn answers_are_in_request_order_once_the_last_has_arrived() {
        let result = [
            Ok(entry(b"short")),
            Err(Failure::Full { waiting: 1 }),
            Ok(entry(&[7; SHORT_VALUE_BYTES_MAX + 1])),
            Ok(kv::Answer::Absent),
            Ok(entry(b"")),
        ];
        let collector = AnswerCollector::new(Answers::all_unanswered(result.len()));
        let mut requests = collector.register(
            (0..result.len()).rev().map(|index| RequestIndexAndSlot::new(index, None)).collect(),
        );
        let mut complete = pin!(collector.wait_for_all());
        let mut poll = || complete.as_mut().poll(&mut Context::from_waker(Waker::noop()));
        for result in result.iter().rev() {
            assert!(poll().is_pending());
            requests.complete_next(result.as_ref().map_err(Failure::clone));
        }
        let Poll::Ready(mut answers) = poll() else { panic!("all have come") };
        for (index, result) in result.into_iter().enumerate() {
            assert_eq!(answers.take(index), result.map(|answer| Answer::of(&answer)));
        }
    }
}
