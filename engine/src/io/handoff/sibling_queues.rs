//! The SPSC queues between the shards of a node. Each shard has a bitset of the queues that hold
//! messages for it, so that it never visits those of idle siblings.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::SeqCst};

use crossbeam_queue::ArrayQueue;

use crate::io::thread_waker::ThreadWaker;

/// The capacity of all queues to one shard, which is divided among them.
const CAPACITY_PER_RECEIVER: usize = 512;
const QUEUE_CAPACITY_MIN: usize = 2;

const WORD_BITS: usize = u64::BITS as usize;

/// One shard's ends of the queues.
#[derive(Debug)]
pub(in crate::io) struct SiblingQueues<T> {
    index: usize,
    receivers: Arc<[Receiver<T>]>,
    /// This shard's own bitset.
    ready: Arc<[ReadyWord]>,
}

/// The queues to one shard.
#[derive(Debug)]
struct Receiver<T> {
    queue_by_sender: Box<[ArrayQueue<T>]>,
    /// A bit for each sibling that has sent a message, or has emptied a full queue.
    ready: Arc<[ReadyWord]>,
    waker: Arc<ThreadWaker>,
}

/// Aligned so that the words of two shards share no cache line.
#[derive(Debug, Default)]
#[repr(align(128))]
struct ReadyWord(AtomicU64);

impl<T> SiblingQueues<T> {
    /// Creates the ends of all shards, one for each waker.
    pub(in crate::io) fn create(wakers: &[Arc<ThreadWaker>]) -> impl Iterator<Item = Self> {
        let senders = if wakers.len() > 1 { wakers.len() } else { 0 };
        let capacity = (CAPACITY_PER_RECEIVER / wakers.len()).max(QUEUE_CAPACITY_MIN);
        let receiver = |waker: &Arc<ThreadWaker>| Receiver {
            queue_by_sender: (0..senders).map(|_| ArrayQueue::new(capacity)).collect(),
            ready: (0..senders.div_ceil(WORD_BITS)).map(|_| ReadyWord::default()).collect(),
            waker: waker.clone(),
        };
        let receivers: Arc<[_]> = wakers.iter().map(receiver).collect();
        (0..wakers.len()).map(move |index| Self {
            index,
            ready: receivers[index].ready.clone(),
            receivers: receivers.clone(),
        })
    }

    /// Whether [`Self::receive`] has nothing to do.
    #[inline]
    pub(in crate::io) fn is_idle(&self) -> bool {
        self.ready.iter().all(|word| word.0.load(SeqCst) == 0)
    }

    /// Whether the queue to a sibling takes a message. If not, this shard is woken once it does.
    pub(in crate::io) fn has_room(&self, to: u16) -> bool {
        !self.receivers[usize::from(to)].queue_by_sender[self.index].is_full()
    }

    /// Sends a message to a sibling whose queue [has room](Self::has_room), and wakes it.
    pub(in crate::io) fn send(&self, to: u16, message: T) {
        let pushed = self.receivers[usize::from(to)].queue_by_sender[self.index].push(message);
        assert!(pushed.is_ok(), "only this thread fills the queue");
        self.notify(to.into());
    }

    /// Passes each waiting message to `handle`, with its sender.
    #[inline]
    pub(in crate::io) fn receive(&self, mut handle: impl FnMut(u16, T)) {
        for (word_index, ReadyWord(word)) in self.ready.iter().enumerate() {
            let mut senders = if word.load(SeqCst) == 0 { 0 } else { word.swap(0, SeqCst) };
            while senders != 0 {
                let from = word_index * WORD_BITS + senders.trailing_zeros() as usize;
                senders &= senders - 1;
                let (queue, mut count) = (&self.receivers[self.index].queue_by_sender[from], 0);
                while let Some(message) = queue.pop() {
                    handle(from as u16, message);
                    count += 1;
                }
                // With fewer, the sender cannot have found the queue full.
                if count >= queue.capacity() {
                    self.notify(from);
                }
            }
        }
    }

    /// Makes a sibling run a turn that reads its queue from this shard.
    fn notify(&self, sibling: usize) {
        let Receiver { ready, waker, .. } = &self.receivers[sibling];
        ready[self.index / WORD_BITS].0.fetch_or(1 << (self.index % WORD_BITS), SeqCst);
        waker.wake();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn queues(shards: usize) -> Vec<SiblingQueues<usize>> {
        let waker = ThreadWaker::new(mio::Poll::new().unwrap().registry()).unwrap();
        SiblingQueues::create(&vec![waker; shards]).collect()
    }

    #[test]
    fn messages_arrive_in_order_and_leave_other_shards_idle() {
        let (shards, mut received) = (queues(130), Vec::new());
        for (from, message) in [(129, 1), (0, 2), (129, 3)] {
            shards[from].send(64, message);
        }
        assert!((0..130).filter(|it| !shards[*it].is_idle()).eq([64]));
        shards[64].receive(|from, message| received.push((from, message)));
        assert_eq!(received, [(0, 2), (129, 1), (129, 3)]);
        assert!(shards.iter().all(SiblingQueues::is_idle));
    }

    #[test]
    fn a_sender_is_notified_when_its_full_queue_has_room() {
        let shards = queues(2);
        while shards[0].has_room(1) {
            shards[0].send(1, 0);
        }
        assert!(shards[0].is_idle());
        shards[1].receive(|_, _| {});
        assert!(shards[0].has_room(1) && !shards[0].is_idle());
    }
}
