//! MULTI, WATCH, and transactions across slots.
//!
//! | part | what it does |
//! |---|---|
//! | [`multi`], [`queue`] | collect the commands and the watched keys of a connection |
//! | [`plan`] | names and chooses every way in which EXEC runs |
//! | [`command_plan`] | does the same for a single command |
//! | [`dispatch`] | starts coordinators |
//! | [`coordinator`] | the task that locks the slots and commits in two phases: start here |
//! | [`member`], [`pipeline`] | what can run in a batch; the members that a connection has sent |
//! | [`leader`] | a participant: the locks, intents and votes at a slot's leader |
//! | [`exec`], [`per_slot`], [`local`] | EXEC without a coordinator |

pub(crate) mod command_plan;
pub(crate) mod coordinator;
pub(crate) mod dispatch;
pub(crate) mod exec;
pub(crate) mod leader;
pub(crate) mod local;
pub(crate) mod member;
pub(crate) mod multi;
pub(crate) mod per_slot;
pub(crate) mod pipeline;
pub(crate) mod plan;
pub(crate) mod queue;
