//! Tasks: `async` functions that build one reply from the answers of several slots or shards.
//!
//! A task never blocks. Its shard [resumes](Task::resume) it with each event, and sends the
//! requests that it has made, until it returns its reply. [`coroutine`] has the operations with
//! which a task waits. A single command on one slot needs no task.

pub(crate) mod broadcast;
pub(crate) mod forwarding;
pub(crate) mod io;
pub(crate) mod task;
pub(crate) mod task_runner;
