//! Every pair of faults and operations, judged without regard to what the nodes believe.
//!
//! | part | what it does |
//! |---|---|
//! | `case` | the list of the pairs of [conditions](crate::faults) |
//! | `plan` | what a case's seed chooses: the cluster, the nodes and the severity |
//! | `testbed` | runs the cluster, and keeps the conditions in force |
//! | `load` | the clients that run throughout, and the checks of their histories |
//! | `oracle` | which slots must serve, and through which nodes |
//! | `exceptions` | the kinds of pairs for which less is promised |
//! | `probes` | sends commands for every slot, and compares the replies with the oracle |
//! | `verdicts` | compares `piccolo status` and `/servez` with those replies |
//! | `phases` | the course of one case |
//! | `report` | violations, and their totals |

mod case;
mod exceptions;
mod load;
mod oracle;
mod phases;
mod plan;
mod probes;
mod report;
mod testbed;
mod verdicts;

use std::time::Duration;

pub use case::{Case, sample};
pub use phases::{run_case, run_healthy};
pub use report::{Outcome, Violation, rows};

pub use crate::faults::Condition;

const SECOND: Duration = Duration::from_secs(1);
