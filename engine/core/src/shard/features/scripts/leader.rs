//! The slots' part in leases on the function libraries: the leader of the libraries' slot grants
//! them, and any leader sends back a function's request while its shard has none.

pub(crate) mod code_copy;

use std::collections::VecDeque;

use piccolo_command::Command;
use piccolo_command::function::{Grantor, Message, stored};
use piccolo_command::pubsub::directory::ShardAddress;
use piccolo_command::run::any_command;
use piccolo_command::script::ScriptingState;
use piccolo_schema::database::Database;
use piccolo_schema::ids::{Era, Term, Version};
use piccolo_schema::shard_message::code::Revision;
use piccolo_schema::time::Moment;

use crate::shard::context::Context;
use crate::shard::env::ShardEnv;
use crate::shard::features::leader::Replicas;
use crate::shard::mesh::work::{RequestingShard, SlotWorkRequest};
use crate::shard::protocol::with_args;

/// A shard's messages about leases, and the leases that it has granted.
#[derive(Debug, Default)]
pub(crate) struct LibraryLeases {
    /// The messages since the last turn, with their senders.
    pub(crate) inbox: VecDeque<(ShardAddress, Message)>,
    /// The leases of the last term in which this shard has served the libraries' slot.
    grantor: Option<((Era, Term), Grantor)>,
    pub(super) exchange: CodeExchange,
}

/// The state of the tasks that copy the libraries, in the first shard of a cache node.
#[derive(Debug, Default)]
pub(super) struct CodeExchange {
    /// The last revision that this shard, as the leader, has copied to a majority.
    pub(super) copied: Revision,
    /// A task copies or restores the libraries.
    pub(super) is_busy: bool,
    pub(super) next_comparison_at: Moment,
    pub(super) comparison_count: usize,
}

impl CodeExchange {
    /// Whether these libraries outlast a crash, so that shards may get leases on them.
    pub(super) fn is_copied(&self, revision: Revision) -> bool {
        revision.1 == Version::ZERO || revision == self.copied
    }
}

impl LibraryLeases {
    pub(crate) fn on_message(&mut self, context: &mut Context, from: RequestingShard, body: &[u8]) {
        context.start_using_functions();
        let from = ShardAddress { node: from.node, shard: from.shard };
        self.inbox
            .extend(with_args(body, Message::decode).flatten().map(|message| (from, message)));
    }

    /// The grantor of this term, if this shard serves the libraries' slot now.
    pub(super) fn library_grantor(
        &mut self,
        replicas: &mut Replicas,
        context: &Context,
    ) -> Option<&mut Grantor> {
        let slot = stored::slot();
        if replicas.shard_of(slot) != context.index
            || !replicas.may_serve(context, replicas.slot_index(slot))
        {
            return None;
        }
        let term = replicas.group(slot).map(|group| (group.era(), group.term()))?;
        let grantor = &mut self.grantor;
        let has_earlier_term = grantor.take_if(|(known, _)| *known != term).is_some();
        let may_have_leases = has_earlier_term || !context.members.peers.is_empty();
        Some(
            &mut grantor
                .get_or_insert_with(|| (term, Grantor::new(context.now.moment, may_have_leases)))
                .1,
        )
    }

    /// The grants and revocations to send now. Polls wait while a change is not committed, or in a
    /// cache not copied.
    pub(crate) fn answer_library_polls(
        &mut self,
        replicas: &mut Replicas,
        env: &mut ShardEnv,
    ) -> Vec<(ShardAddress, Message)> {
        let (slot, now, mut messages) = (stored::slot(), env.context.now.moment, Vec::new());
        if self.library_grantor(replicas, &env.context).is_some_and(|it| it.has_unanswered_polls())
            && let Some((committed, last)) =
                replicas.group(slot).map(|it| (it.committed(), it.last()))
            && let Some((term, mut grantor)) = self.grantor.take()
        {
            let is_cache = env.context.is_cache();
            replicas.mutate_and_replicate(env, replicas.slot_index(slot), |keyspace| {
                keyspace.select(Database::SYSTEM);
                let changed_at = stored::changed_at(keyspace);
                let awaits_copies = is_cache && !self.exchange.is_copied((term.0, changed_at));
                if (committed == last || changed_at <= committed) && !awaits_copies {
                    let update_from = |version| stored::update_from(keyspace, version);
                    messages = grantor.answer_polls(stored::version(keyspace), now, update_from);
                }
            });
            self.grantor = Some((term, grantor));
        }
        messages
    }
}

/// Whether a request that was just executed calls a function, and found no lease.
#[cold]
pub(crate) fn lacks_lease_for(scripts: &ScriptingState, work: &SlotWorkRequest<'_>) -> bool {
    any_command(work.head.kind.into(), work.body, Command::calls_function)
        && scripts.libraries.lock().current(scripts.now).is_err()
}
