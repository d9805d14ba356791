//! Transactions under faults, and the check that they are atomic and strictly serializable. The
//! clients use the connections and the timing of [`crate::messaging`].
//!
//! | part | what it does |
//! |---|---|
//! | `workload` | sends the transactions, and records their replies |
//! | `tokens` | moves values between keys, and checks that none is lost or doubled |
//! | `values` | combines and copies values, and compares the results with those in one slot |
//! | `history` | the recorded transactions on lists, and their check |
//! | `graph` | finds a cycle among the dependencies of transactions |
//! | `audit` | reads and writes every key after the faults have healed |

mod audit;
mod graph;
mod history;
mod tokens;
mod values;
mod workload;

use piccolo_schema::database::Database;
pub(crate) use workload::{Pending, Workload};

pub use crate::slots::simulation::transactions::run_seed;

/// A kind of operation. All but `Move` and `Values` are mixed with commands on single keys.
#[derive(Clone, Copy, PartialEq, Eq, Debug, clap::ValueEnum)]
pub enum Kind {
    /// MULTI with RPUSH and LRANGE.
    Multi,
    /// WATCH and LRANGE, then MULTI with RPUSH.
    Watch,
    /// LMOVE, BLMOVE, RPOPLPUSH, SMOVE, RENAME, RENAMENX and MSETNX.
    Move,
    /// EVAL with RPUSH and LRANGE, on declared and undeclared keys, while clients block.
    Script,
    /// Several of `Multi` and `Script` in one packet, which must take effect in their order.
    Pipeline,
    /// Set operations, SORT, BITOP, COPY and others, also on JSON and Bloom filters.
    Values,
}

/// What the clients of every seed do.
#[derive(Clone, Debug, Default)]
pub struct Options {
    /// The database of all keys.
    pub database: Database,
    /// The kinds to choose from, at least one.
    pub kinds: Vec<Kind>,
}
