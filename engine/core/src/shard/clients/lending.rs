//! Lends a shard's connections to its [`BusyResponder`](crate::shard::BusyResponder) while a script
//! may run. The script has borrowed the rest of the shard, so the responder gets a copy of what it
//! needs of that.

use std::sync::Arc;

use piccolo_command::function::SharedCatalog;
use piccolo_resp::Reply;
use piccolo_schema::ids::{ClusterId, NodeId};
use piccolo_schema::link::ReplySource;
use piccolo_schema::locator::Locator;
use scoped_tls_hkt::scoped_thread_local;

use super::connection::Connections;
use crate::shard::context::Context;
use crate::shard::context::settings::Settings;
use crate::shard::context::users::UserView;
use crate::shard::env::ShardEnv;
use crate::shard::transport::ConnectionId;
use crate::stats::counters::SharedCounters;

scoped_thread_local!(static mut LENT: for<'a> (&'a mut Connections, &'a mut Loan));

/// What is lent with the connections.
#[derive(Debug, Default)]
pub(crate) struct Loan {
    /// `None` once a setting has changed.
    pub(crate) context: Option<Arc<ContextCopy>>,
    pub(crate) libraries: SharedCatalog,
    /// The shard's counts of accepted and of open connections.
    pub(crate) connection_counts: (u64, u64),
}

/// The parts of a [`Context`] that the commands about a connection read.
#[derive(Clone, Debug)]
pub(crate) struct ContextCopy {
    pub(crate) me: NodeId,
    pub(crate) index: u16,
    pub(crate) cluster: ClusterId,
    pub(crate) locator: Locator,
    pub(crate) settings: Settings,
    pub(crate) users: UserView,
    pub(crate) shared: Arc<[SharedCounters]>,
}

impl ContextCopy {
    #[cold]
    fn of(context: &Context) -> Arc<Self> {
        Arc::new(Self {
            me: context.me,
            index: context.index,
            cluster: context.cluster,
            locator: context.locator.clone(),
            settings: context.settings.clone(),
            users: context.users.clone(),
            shared: context.shared.clone(),
        })
    }

    fn is_current(&self, context: &Context) -> bool {
        self.users.generation == context.users.generation && self.cluster == context.cluster
    }
}

impl Connections {
    /// Calls `run`, which may run scripts. Other clients may connect, get replies and leave
    /// meanwhile, except those that wait for a reply.
    #[inline]
    pub(crate) fn lend<R>(
        &mut self,
        env: &mut ShardEnv,
        run: impl FnOnce(&mut ShardEnv) -> R,
    ) -> R {
        if self.loan.is_none() { run(env) } else { self.lend_with_loan(env, run) }
    }

    #[inline(never)]
    fn lend_with_loan<R>(&mut self, env: &mut ShardEnv, run: impl FnOnce(&mut ShardEnv) -> R) -> R {
        let Some(mut loan) = self.loan.take() else { return run(env) };
        if !loan.context.as_ref().is_some_and(|it| it.is_current(&env.context)) {
            loan.context = Some(ContextCopy::of(&env.context));
        }
        let counters = &env.context.counters;
        loan.connection_counts = (counters.connections_accepted, counters.open_client_connections);
        let result = LENT.set((self, &mut loan), || run(env));
        let counters = &mut env.context.counters;
        (counters.connections_accepted, counters.open_client_connections) = loan.connection_counts;
        self.loan = Some(loan);
        result
    }

    /// As [`Self::lend`], for a script on the fast path, which replies straight into the outbox.
    #[inline]
    pub(crate) fn lend_and_reply(
        &mut self,
        env: &mut ShardEnv,
        client: ConnectionId,
        run: impl FnOnce(&mut ShardEnv, &mut Reply<'_>),
    ) {
        let Some(connection) = self.table.get_mut(client) else { return };
        let mut output = std::mem::take(&mut connection.outbox.bytes);
        let (start, resp3) = (output.len(), connection.session.resp3);
        self.lend(env, |env| run(env, &mut Reply::new(&mut output, resp3)));
        let Some(connection) = self.table.get_mut(client) else { return };
        connection.session.last_result =
            self.error_counts.record_reply(&output[start..]).written_by(ReplySource::Command);
        connection.outbox.bytes = output;
        self.mark_dirty(client);
    }
}

/// Calls `access` if this thread is inside [`Connections::lend`].
pub(crate) fn with_lent(access: impl FnOnce(&mut Connections, &mut Loan)) {
    if LENT.is_set() {
        LENT.with(|(connections, loan)| access(connections, loan));
    }
}
