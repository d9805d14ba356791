//! How a shard sends requests and waits for their answers.
//!
//! | part | what it does |
//! |---|---|
//! | [`forwarding`] | keeps the pending requests, in order, and retries them after a redirect |
//! | [`task`] | tasks: `async` functions, each with one mailbox for all its events |
//! | [`call`], [`wait`] | how a task waits: for slots and shards; for a time or a wake-up |
//! | [`task_runner`] | resumes the tasks, and lets them access the shard |
//! | [`inbox`], [`io`] | how a state machine, which is no task, sends to one particular shard |
//! | [`broadcast`] | the task that asks all shards of this node |
//! | [`quiescence`] | how an administrator's reply waits for the commands that it forbids |
//! | [`shard_query`] | how a task asks about many slots, with one request to each shard |
//!
//! A single command on one slot needs no task.

pub(crate) mod broadcast;
pub(crate) mod call;
pub(crate) mod forwarding;
pub(crate) mod inbox;
pub(crate) mod io;
pub(crate) mod quiescence;
pub(crate) mod shard_query;
pub(crate) mod task;
pub(crate) mod task_runner;
pub(crate) mod wait;
