//! Checks that an administrator has not stopped a transaction's client since its command.
//!
//! A transaction can wait long for its locks. So each attempt checks before it starts, and again
//! with all its locks. Until that second check it is no [earlier command](quiescence).

use std::time::Duration;

use super::attempt::AttemptError;
use super::retries::EarlierAttempts;
use super::{Coordinator, Program};
use crate::shard::features::transactions::dispatch::coordinator_as;
use crate::shard::features::transactions::queue::QueuedCommand;
use crate::shard::features::users::authority::{Authority, Check, Standing};
use crate::shard::features::users::checks::UNCONFIRMED_USERS_ERROR;
use crate::shard::protocol::failure::{Cause, Failure, Reason};
use crate::shard::runtime::io::ShardIo;
use crate::shard::runtime::quiescence;
use crate::shard::runtime::task_runner::{with_clients, with_shard};
use crate::shard::runtime::{task, wait};
use crate::shard::transport::ConnectionId;
use crate::simulation::Path;

/// How long an attempt keeps its locks while the node renews its lease on the users. A long script
/// lets that lease expire, and would do so again in the next attempt.
const LEASE_WAIT_MAX: Duration = Duration::from_secs(1);

/// No client reads it.
const CLIENT_CLOSED_ERROR: &str = "ERR the client was closed. Nothing was changed.";

/// Why a transaction may not go on.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Obstacle {
    Ended,
    ChangedPermissions,
    NoLease,
    Pause,
}

impl Coordinator {
    /// Waits while the program is paused, or the node has no lease on its users. Returns the
    /// time that this has taken; `None` if the client's permissions have changed.
    pub(super) async fn await_permission(
        &self,
        program: &Program<'_>,
    ) -> Result<Option<Duration>, Failure> {
        if self.authority.is_none() {
            return Ok(Some(Duration::ZERO));
        }
        quiescence::end_command();
        let started_at = task::now().moment;
        let mut waiting_since = started_at;
        while let Some(obstacle) = self.obstacle(false, || is_write_for_pause(program)) {
            let now = task::now().moment;
            match obstacle {
                Obstacle::Ended => return Err(Cause::Command.with(CLIENT_CLOSED_ERROR)),
                Obstacle::ChangedPermissions => return Ok(None),
                Obstacle::Pause => waiting_since = now,
                Obstacle::NoLease => {
                    if !with_shard(|shard| shard.env.context.may_await_users(waiting_since)) {
                        let cause = Cause::Refused(Reason::Unreachable);
                        return Err(cause.with(UNCONFIRMED_USERS_ERROR));
                    }
                }
            }
            wait::until_next_poll(started_at).await;
        }
        if self.has_restarted {
            self.begin_command();
        }
        Ok(Some(task::now().moment.since(started_at)))
    }

    /// Gives an attempt with all its locks a moment to get the lease on the users back.
    pub(super) async fn await_lease(&self) {
        let started_at = task::now().moment;
        while self.authority.is_some()
            && !with_shard(|shard| shard.env.context.users.is_confirmed)
            && task::now().moment.since(started_at) < LEASE_WAIT_MAX
        {
            wait::until_next_poll(started_at).await;
        }
    }

    /// The last check before a commit. From here on, an administrator's reply waits for the task.
    pub(super) fn confirm_permission(
        &self,
        writes: impl FnOnce() -> bool,
    ) -> Result<(), AttemptError> {
        if self.obstacle(self.has_restarted, writes).is_some() {
            Path::ForbiddenCommit.count();
            return Err(AttemptError::Forbidden);
        }
        self.begin_command();
        Ok(())
    }

    /// Precedes the requests that may take effect without another check.
    pub(super) fn begin_command(&self) {
        if self.authority.is_some() {
            quiescence::begin_command_of(self.client);
        }
    }

    fn obstacle(&self, has_begun: bool, writes: impl FnOnce() -> bool) -> Option<Obstacle> {
        let authority = self.authority.as_ref()?;
        let (standing, has_lease, pause) = with_clients(|clients, _, env| {
            let users = &env.context.users;
            (authority.standing(users), users.is_confirmed, clients.backpressure.requested_pause())
        });
        match standing {
            Standing::Ended => Some(Obstacle::Ended),
            Standing::Changed(_) if !has_begun => Some(Obstacle::ChangedPermissions),
            _ if !has_lease => Some(Obstacle::NoLease),
            _ => pause.filter(|pause| pause.covers(writes())).map(|_| Obstacle::Pause),
        }
    }

    /// Executes a program whose client has got other permissions, unless they forbid it.
    pub(super) async fn execute_with_new_permissions(
        &self,
        program: &Program<'_>,
    ) -> Result<Vec<Vec<u8>>, Failure> {
        let mut authority = self.authority.clone().expect("only a client has permissions");
        loop {
            let (coordinator, commands) = with_shard(|shard| {
                if let Standing::Changed(current) = authority.standing(&shard.env.context.users) {
                    authority = current;
                }
                let commands = check_again(shard, &authority, self.client, program)?;
                let coordinator = Self {
                    authority: Some(authority.clone()),
                    has_restarted: true,
                    resp3: self.resp3,
                    awaits_apply: self.awaits_apply,
                    ..coordinator_as(shard, self.client, authority.caller())
                };
                Ok::<_, Failure>((coordinator, commands))
            })?;
            let program = Program { commands: commands.iter().collect(), ..*program };
            let earlier = EarlierAttempts::default();
            if let Some(replies) = coordinator.execute_if_permitted(&program, earlier).await? {
                return Ok(replies);
            }
        }
    }
}

/// The commands of `program` as they run under `authority`, or the error for its client.
pub(super) fn check_again(
    shard: &ShardIo<'_>,
    authority: &Authority,
    client: ConnectionId,
    program: &Program<'_>,
) -> Result<Vec<QueuedCommand>, Failure> {
    let session = shard.connections.get(client).map(|connection| &*connection.session);
    let check = Check { authority, context: &shard.env.context, session, is_exec: program.is_exec };
    let checked = program.commands.iter().map(|queued| {
        let encoded_resp = check.command(queued.command, &queued.encoded_resp)?;
        let precomputed_reply = queued.precomputed_reply.clone();
        Ok(QueuedCommand { encoded_resp, precomputed_reply, ..**queued })
    });
    checked.collect::<Result<_, String>>().map_err(|text| Cause::Command.with(&text))
}

/// A pause of writes spares the scripts that declare `no-writes`.
pub(super) fn is_write_for_pause(program: &Program<'_>) -> bool {
    let declares_no_writes = |script: &QueuedCommand| {
        with_shard(|shard| {
            let (scripts, now) = (&shard.slots.scripts, shard.now());
            script.with_args(|args| {
                scripts.declares_no_writes(script.command, args.get(1), true, now)
            })
        }) == Ok(true)
    };
    program.commands.iter().any(|queued| {
        let is_script = queued.is_script();
        queued.command.is_write() && !(is_script && declares_no_writes(queued))
    })
}
