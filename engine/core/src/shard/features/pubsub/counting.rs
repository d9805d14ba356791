//! Asks shards for their numbers of subscribers, on behalf of a script or a publisher.

use std::collections::BTreeMap;
use std::time::Duration;

use piccolo_command::pubsub::TopicKind;
use piccolo_command::pubsub::counts::SubscriberCounts;
use piccolo_command::pubsub::directory::ShardAddress;
use piccolo_resp::value;

use crate::shard::protocol::direct::Direct;
use crate::shard::runtime::forwarding::direct::Target;
use crate::shard::runtime::inbox::Inbox;
use crate::shard::runtime::io::ShardIo;
use crate::shard::runtime::task_runner::with_shard;
use crate::shard::runtime::wait;

/// A shard that takes longer counts as unreachable, because a slot or its locks wait meanwhile.
const ANSWER_TIME_MAX: Duration = Duration::from_secs(1);
const NAMES_PER_REQUEST: usize = 256;

/// Starts a task for each slot whose script has begun to wait.
pub(crate) fn start_due_lookups(io: &mut ShardIo<'_>) {
    while let Some((slot, mut counts)) = io.slots.next_subscriber_lookup() {
        io.tasks().spawn(move |_| async move {
            count_subscribers(&mut counts).await;
            with_shard(|shard| shard.slots.finish_subscriber_lookup(slot, counts));
        });
    }
}

/// Looks up the numbers that are missing in `counts`.
pub(crate) async fn count_subscribers(counts: &mut SubscriberCounts) {
    let (mut questions, shards) = (Questions::new(), with_shard(|it| it.reachable_shards()));
    for (kind, missing) in TopicKind::ALL.into_iter().zip(counts.begin_lookup()) {
        let names = Vec::from_iter(missing.names);
        for &shard in &shards {
            if missing.needs_all_names {
                questions.ask_for_names(shard, kind);
            } else {
                questions.ask_for_counts(shard, kind, &names);
            }
        }
    }
    questions.collect(|kind, name, count| counts.add(kind, name, count)).await;
}

/// Waits until `shards` of this node have confirmed the subscriptions to these channels that they
/// have read. Only then do they count the subscribers.
pub(super) async fn until_subscribed(shards: &[ShardAddress], channels: &[Vec<Vec<u8>>; 3]) {
    let mut questions = Questions::new();
    for (kind, names) in TopicKind::ALL.into_iter().zip(channels) {
        for &shard in shards {
            questions.ask_for_counts(shard, kind, names);
        }
    }
    questions.collect(|_, _, _| {}).await;
}

enum Question {
    Names(ShardAddress, TopicKind),
    Counts(TopicKind, Vec<Vec<u8>>),
}

/// The running task's unanswered requests, by their ids.
struct Questions {
    inbox: Inbox,
    open: BTreeMap<u64, Question>,
}

impl Questions {
    fn new() -> Self {
        let inbox = with_shard(|shard| {
            shard.env.context.uses_messaging = true;
            Inbox::of_task(shard.tasks().running)
        });
        Self { inbox, open: BTreeMap::new() }
    }

    fn ask_for_names(&mut self, shard: ShardAddress, kind: TopicKind) {
        self.send(shard, &Direct::Names { kind, pattern: b"*" }, Question::Names(shard, kind));
    }

    fn ask_for_counts(&mut self, shard: ShardAddress, kind: TopicKind, names: &[Vec<u8>]) {
        for names in names.chunks(NAMES_PER_REQUEST) {
            let channels = names.iter().map(Vec::as_slice).collect();
            let request = Direct::CountSubscribers { kind, channels };
            self.send(shard, &request, Question::Counts(kind, names.to_vec()));
        }
    }

    fn send(&mut self, to: ShardAddress, request: &Direct<'_>, question: Question) {
        let id = with_shard(|it| it.send(&self.inbox, 0, Target::Once(to), &request.encode()));
        self.open.insert(id, question);
    }

    /// Passes on each number that arrives in time, and asks for the numbers of listed names.
    async fn collect(mut self, mut on_count: impl FnMut(TopicKind, Vec<u8>, usize)) {
        let now = || with_shard(|shard| shard.now());
        let deadline = now() + ANSWER_TIME_MAX;
        while !self.open.is_empty() && now() < deadline {
            wait::until_woken(deadline).await;
            for answer in self.inbox.take() {
                let items = answer.reply.as_deref().and_then(value::array_items);
                match self.open.remove(&answer.request).zip(items) {
                    Some((Question::Names(shard, kind), items)) => {
                        let names = items.filter_map(value::bulk).map(<[u8]>::to_vec);
                        self.ask_for_counts(shard, kind, &names.collect::<Vec<_>>());
                    }
                    Some((Question::Counts(kind, names), items)) => {
                        for (name, count) in names.into_iter().zip(items) {
                            on_count(kind, name, value::integer(count).unwrap_or(0) as usize);
                        }
                    }
                    None => {}
                }
            }
        }
        with_shard(|shard| self.open.keys().for_each(|id| shard.forwarder.direct.forget(*id)));
    }
}
