//! Assigns a shard's connections for MIGRATE to its tasks, in the order of their arrival.

use std::collections::VecDeque;

use super::target::{TARGET_CONNECTIONS_MAX, TargetCall, TargetRequest};
use crate::shard::mesh::shard_request::TaskId;
use crate::shard::transport::ConnectionId;

#[derive(Debug, Default)]
pub(crate) struct TargetConnections {
    /// The shard's driver serves `requests`.
    pub(crate) is_enabled: bool,
    /// At most one for each connection, with its index.
    pub(crate) requests: Vec<(usize, TargetRequest)>,
    pub(crate) task_by_connection: [Option<TaskId>; TARGET_CONNECTIONS_MAX],
    /// At most one for each open client.
    waiting_tasks: VecDeque<TaskId>,
}

impl TargetConnections {
    /// Returns the tasks that continue now.
    #[cold]
    pub(crate) fn on_call(&mut self, task: TaskId, call: TargetCall) -> [Option<TaskId>; 2] {
        match call {
            TargetCall::Acquire => {
                self.waiting_tasks.push_back(task);
                [self.assign_next(), None]
            }
            TargetCall::Send(request) => {
                self.requests.push((self.connection_of(task), request));
                [None, None]
            }
            TargetCall::Release => {
                self.task_by_connection[self.connection_of(task)] = None;
                [self.assign_next(), Some(task)]
            }
        }
    }

    /// Forgets a client's task if it is still waiting, and returns whether it was.
    pub(crate) fn cancel_wait(&mut self, client: ConnectionId) -> bool {
        let position = self.waiting_tasks.iter().position(|task| task.0 == client);
        position.and_then(|at| self.waiting_tasks.remove(at)).is_some()
    }

    fn assign_next(&mut self) -> Option<TaskId> {
        let free = self.task_by_connection.iter_mut().find(|task| task.is_none())?;
        *free = self.waiting_tasks.pop_front();
        *free
    }

    fn connection_of(&self, task: TaskId) -> usize {
        let index = self.task_by_connection.iter().position(|it| *it == Some(task));
        index.expect("a task acquires a connection first")
    }
}
