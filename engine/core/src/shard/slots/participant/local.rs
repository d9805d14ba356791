//! The fast path of a transaction: all its slots are in this shard and have no followers. It then
//! runs at once, without locks, and is one block of the WAL.

use piccolo_command::run::Execution;
use piccolo_resp::{Reply, value};

use crate::shard::env::ShardEnv;
use crate::shard::slots::Slots;
use crate::shard::task::SlotRequest;

impl Slots {
    /// Whether the fast path applies to writes in the slots of all these requests.
    pub(crate) fn can_run_at_once(&mut self, env: &ShardEnv, requests: &[SlotRequest<'_>]) -> bool {
        let context = &env.context;
        !context.is_full()
            && !self.is_turn_budget_exhausted()
            && requests.iter().all(|SlotRequest { slot, database, .. }| {
                self.slot_index_if_fast_path(context, *slot, *database, true).is_some()
            })
    }

    /// Runs requests that [can run at once](Self::can_run_at_once), and returns their answers. Once
    /// those exceed `answer_bytes_max`, each further reply is an error.
    pub(crate) fn run_at_once(
        &mut self,
        env: &mut ShardEnv,
        requests: &[SlotRequest<'_>],
        resp3: bool,
        answer_bytes_max: usize,
    ) -> Vec<Vec<u8>> {
        let (mut answers, mut bytes, mut spans) =
            (Vec::with_capacity(requests.len()), 0, Vec::new());
        self.feed.disk.iter_mut().for_each(|disk| disk.wal.keep_in_one_block(true));
        for &SlotRequest { slot, database, kind, ref body, .. } in requests {
            let mut answer = Vec::new();
            spans.clear();
            self.mutate_and_replicate(env, self.slot_index(slot), |keyspace, scripts| {
                keyspace.select(database);
                Execution {
                    slot,
                    body,
                    oom_error: None,
                    cluster_supports_databases: true,
                    argument_spans: &mut spans,
                    scripts,
                }
                .run(kind, keyspace, &mut Reply::new(&mut answer, resp3));
            });
            if bytes > answer_bytes_max
                && let Some(count) = value::array_items(&answer).map(Iterator::count)
            {
                answer = Vec::new();
                let mut reply = Reply::new(&mut answer, resp3);
                reply.array(count);
                (0..count).for_each(|_| reply.too_long(answer_bytes_max));
            }
            bytes += answer.len();
            answers.push(answer);
        }
        self.feed.disk.iter_mut().for_each(|disk| disk.wal.keep_in_one_block(false));
        self.held_requests.budget.spend(bytes);
        answers
    }
}
