//! Passes Redis commands through to a node, over RESP.

use hyper::Request;
use piccolo_resp::client::ServerError;

use super::admission::{BATCH_JSON_BYTES_MAX, MemoryReservation};
use super::audit::PartlyForbidden;
use super::body::Inbound;
use super::errors::{fail_on_error_reply, permission_problem, problem_from_failure};
use super::service::Service;
use crate::http::problem::{Kind, Problem};
use crate::http::reply::{Reply, whole};
use crate::http::upstash::{Call, Shape};
use crate::http::{query, route};
use crate::key::Key;
use crate::resp::{self, Commands, Token};
use crate::upstream::answer::Failure;
use crate::upstream::redis::Connection;

impl Service {
    /// Handles a request of the Upstash-compatible API.
    pub(super) async fn commands(
        &self,
        shape: Shape,
        mut request: Request<Inbound>,
    ) -> Result<Reply, Problem> {
        let database = route::database(request.uri().path())?;
        let [] = query::parse(request.uri().query(), [])?;
        let bytes_max = BATCH_JSON_BYTES_MAX.min(self.body_bytes_max as usize);
        let body = self.buffer_body(request.body_mut(), bytes_max).await?;
        let call = Call::of(shape, request.headers(), &body)?;
        let mut reservation = self.admission.empty_memory_reservation();
        let key = Key { database, name: &call.key };
        let replies = self.execute_resp_commands(key, &call.commands, &mut reservation).await?;
        let (status, text) = call.answer(&replies);
        reservation.grow_to(text.len()).map_err(|_| replies_too_large_problem())?;
        let mut reply = whole(status, "application/json", reservation.attach_to(text));
        if let Some(problem) = permission_problem(&replies) {
            if !status.is_success() {
                return Err(problem);
            }
            reply.extensions_mut().insert(PartlyForbidden);
        }
        Ok(reply)
    }

    /// Sends `commands` once, to the leader of `key` if possible, and returns the replies. The
    /// commands run in the key's database, and must not select another. Waits for a body permit
    /// first.
    pub(super) async fn execute_resp_commands(
        &self,
        key: Key<'_>,
        commands: &Commands,
        reservation: &mut MemoryReservation<'_>,
    ) -> Result<Vec<u8>, Problem> {
        let _permit = self.admission.acquire_body_permit().await?;
        let mut connection = self.resp_connection_for(key).await?;
        let replies =
            self.send_and_read_resp_replies(&mut connection, commands, reservation).await?;
        self.cluster.idle.put_back_after(connection, &replies);
        Ok(replies)
    }

    /// As [`Self::execute_resp_commands`], for commands that change nothing. They are sent again if
    /// the connection breaks, as when a node leaves, or if the local node does not serve them soon.
    pub(super) async fn execute_resp_reads(
        &self,
        key: Key<'_>,
        commands: &Commands,
        reply_bytes_max: usize,
        reservation: &mut MemoryReservation<'_>,
    ) -> Result<Vec<u8>, Problem> {
        let _permit = self.admission.acquire_body_permit().await?;
        if self.cluster.local_node().is_some() {
            let read = async {
                let connection = match self.cluster.redis(key).await {
                    Err(failure) if failure.is_permission_denied() => {
                        return Some(Err(problem_from_failure(&failure, false)));
                    }
                    other => other.ok()?,
                };
                let replies = self
                    .try_exchange(&connection, commands, reply_bytes_max, reservation)
                    .await
                    .ok()?;
                let replies =
                    replies.inspect(|it| self.cluster.idle.put_back_after(connection, it));
                Some(replies).filter(|it| !it.as_deref().is_ok_and(is_not_served))
            };
            if let Some(replies) = Box::pin(self.cluster.try_local_node(read)).await {
                return replies;
            }
        }
        let mut may_retry = true;
        loop {
            let connection = self.resp_connection_for(key).await?;
            match self.try_exchange(&connection, commands, reply_bytes_max, reservation).await {
                Ok(replies) => {
                    return replies.inspect(|it| self.cluster.idle.put_back_after(connection, it));
                }
                Err(Failure::Lost { .. }) if may_retry => may_retry = false,
                Err(failure) => return Err(problem_from_failure(&failure, false)),
            }
        }
    }

    /// Executes `transaction` only if `key` does not exist, using WATCH. Returns whether it was
    /// executed; fails with `Busy` if a concurrent write aborts it.
    pub(super) async fn execute_if_absent(
        &self,
        key: Key<'_>,
        transaction: &Commands,
    ) -> Result<bool, Problem> {
        let (_permit, reservation) = (
            self.admission.acquire_body_permit().await?,
            &mut self.admission.empty_memory_reservation(),
        );
        let mut connection = self.resp_connection_for(key).await?;
        let mut probe = Commands::of(&[b"WATCH", key.name]);
        probe.push(&[b"EXISTS", key.name]);
        let probe_replies = fail_on_error_reply(
            self.send_and_read_resp_replies(&mut connection, &probe, reservation).await?,
        )?;
        let is_absent = resp::tokens(&probe_replies).last() == Some(Token::Integer(0));
        let next = if is_absent { transaction } else { &Commands::of(&["UNWATCH"]) };
        let replies = fail_on_error_reply(
            self.send_and_read_resp_replies(&mut connection, next, reservation).await?,
        )?;
        self.cluster.idle.put_back(connection);
        match resp::tokens(&replies).last() {
            Some(Token::Null) => {
                Err(Problem::new(Kind::Busy, "a concurrent write to the key: retry"))
            }
            _ => Ok(is_absent),
        }
    }

    async fn resp_connection_for(&self, key: Key<'_>) -> Result<Connection, Problem> {
        self.cluster.redis(key).await.map_err(|failure| problem_from_failure(&failure, true))
    }

    /// As [`Self::exchange`], but waits for the reply to a leading `MULTI`: if the user may not run
    /// it, the commands behind it would run outside a transaction. The default user is rarely
    /// restricted, and waits only once per connection.
    async fn send_and_read_resp_replies(
        &self,
        connection: &mut Connection,
        commands: &Commands,
        reservation: &mut MemoryReservation<'_>,
    ) -> Result<Vec<u8>, Problem> {
        let Some(rest) = resp::bytes_after_multi(commands) else {
            return self.exchange(connection, commands, reservation).await;
        };
        if connection.has_run_multi && self.cluster.connector.credentials.is_default_user() {
            let replies = self.exchange(connection, commands, reservation).await?;
            if let Some(ServerError::NoPermission { .. }) = ServerError::of_reply(&replies) {
                let detail = "MULTI is no longer permitted: the commands may have run one by one";
                return Err(Problem::new(Kind::OutcomeUnknown, detail));
            }
            return Ok(replies);
        }
        let opened = self.exchange(connection, &Commands::of(&["MULTI"]), reservation).await?;
        let opened = fail_on_error_reply(opened)?;
        connection.has_run_multi = true;
        let rest = Commands { bytes: rest.to_vec(), count: commands.count - 1 };
        let mut replies = self.exchange(connection, &rest, reservation).await?;
        replies.splice(..0, opened);
        Ok(replies)
    }

    /// As [`Self::try_exchange`], for commands that may write: every failure is an unknown outcome.
    async fn exchange(
        &self,
        connection: &Connection,
        commands: &Commands,
        reservation: &mut MemoryReservation<'_>,
    ) -> Result<Vec<u8>, Problem> {
        let replies =
            self.try_exchange(connection, commands, BATCH_JSON_BYTES_MAX, reservation).await;
        replies
            .map_err(|failure| problem_from_failure(&failure, true))?
            .map_err(|_| replies_too_large_problem())
    }

    /// Sends `commands` and reads their replies within the node timeout, growing `reservation` to
    /// hold them. The outer error, which is counted, is a timeout or an I/O error. The inner one
    /// says why the replies do not fit.
    async fn try_exchange(
        &self,
        connection: &Connection,
        commands: &Commands,
        reply_bytes_max: usize,
        reservation: &mut MemoryReservation<'_>,
    ) -> Result<Result<Vec<u8>, Problem>, Failure> {
        let mut shortage = None;
        let fits = |bytes| {
            shortage = reservation.grow_to(bytes).err();
            bytes <= reply_bytes_max && shortage.is_none()
        };
        let replies = tokio::time::timeout(self.node_timeout, connection.exchange(commands, fits));
        let failure = match replies.await {
            Ok(Ok(Some(replies))) => {
                if self.cluster.local_node().is_some() && is_not_served(&replies) {
                    self.cluster.on_commands_not_served(connection);
                }
                return Ok(Ok(replies));
            }
            Ok(Ok(None)) => {
                let detail = format!("the replies exceed {} MiB", reply_bytes_max >> 20);
                let too_long = Problem::new(Kind::NotAcceptable, detail);
                return Ok(Err(shortage.unwrap_or(too_long)));
            }
            Ok(Err(error)) => Failure::Lost { sent: true, why: error.to_string() },
            Err(_) => Failure::Timeout,
        };
        self.cluster.record_failure(&failure);
        self.cluster.on_commands_not_served(connection);
        Err(failure)
    }
}

/// Whether the node has refused a command that another node might serve.
fn is_not_served(replies: &[u8]) -> bool {
    resp::tokens(replies).any(|token| {
        let Token::Error(why) = token else { return false };
        matches!(ServerError::of(why), ServerError::ClusterDown | ServerError::Loading)
    })
}

/// The `OutcomeUnknown` problem for commands that were sent, but whose replies do not fit.
fn replies_too_large_problem() -> Problem {
    let detail = "the commands may have been executed, but their replies exceed 16 MiB or the \
                  available memory: request less at once";
    Problem::new(Kind::OutcomeUnknown, detail)
}
