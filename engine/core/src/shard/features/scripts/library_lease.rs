//! Sends and receives the messages about leases on the function libraries, and wakes the tasks that
//! wait for this shard's lease.

use piccolo_command::function::{Message, stored};
use piccolo_command::pubsub::directory::ShardAddress;

use super::code_exchange;
use crate::shard::clients::Clients;
use crate::shard::env::ShardEnv;
use crate::shard::runtime::forwarding::direct::{leader_of, send_unanswered};
use crate::shard::slots::Slots;

impl Clients {
    /// Lets waiting tasks time out. Runs even if functions are unused, so that a leader knows since
    /// when it has served.
    pub(crate) fn tick_library_lease(&mut self, slots: &mut Slots, env: &mut ShardEnv) {
        if env.context.is_cache() && env.context.index == 0 {
            code_exchange::tick(&mut self.io(slots, env));
        }
        self.exchange_library_messages(slots, env);
        self.wake_library_waiters();
    }

    /// Lets the tasks that wait for the lease check it again.
    fn wake_library_waiters(&mut self) {
        for task in std::mem::take(&mut self.library_waiters) {
            self.connections.task_queue.wake(task);
        }
    }

    /// Runs until no message to this shard is left, since it may be its own grantor.
    #[inline(never)]
    pub(crate) fn exchange_library_messages(&mut self, slots: &mut Slots, env: &mut ShardEnv) {
        loop {
            self.receive_library_messages(slots, env);
            let mut messages = slots.library_leases.answer_library_polls(&mut slots.replicas, env);
            if let Some(poll) = slots.scripts.libraries.lock().take_poll(env.context.now.moment) {
                let node = leader_of(slots, &env.context, stored::slot());
                messages.push((ShardAddress { node, shard: stored::slot().number() }, poll));
            }
            for (to, message) in messages {
                send_unanswered(slots, env, to, &message.encode());
            }
            if slots.library_leases.inbox.is_empty() {
                return;
            }
        }
    }

    fn receive_library_messages(&mut self, slots: &mut Slots, env: &ShardEnv) {
        let now = env.context.now.moment;
        while let Some((from, message)) = slots.library_leases.inbox.pop_front() {
            match message {
                Message::Poll(poll) => {
                    if let Some(grantor) =
                        slots.library_leases.library_grantor(&mut slots.replicas, &env.context)
                    {
                        grantor.on_poll(from, poll, now);
                    }
                }
                Message::Grant(poll, update) => {
                    slots.scripts.libraries.lock().on_grant(poll, &update, now);
                    slots.scripts.free_deleted_libraries();
                    self.wake_library_waiters();
                }
                Message::Revoke(epoch) => slots.scripts.libraries.lock().on_revoke(epoch, now),
            }
        }
    }
}
