//! Waiters, subscribers and caches under faults, and the checks of the promises that
//! `docs/internals/delivery.md` makes to them.
//!
//! | part | what it does |
//! |---|---|
//! | `clients` | connects these clients and those of `transactions`, and times their commands |
//! | `queues`, `channels`, `caches` | the commands of each kind of client, and their replies |
//! | `workers` | clients that pop from many slots together |
//! | `checks` | judges what the clients have seen |
//! | `audit` | inspects the cluster after the faults have healed |

mod audit;
mod caches;
mod channels;
mod checks;
mod clients;
mod queues;
pub mod report;
mod workers;

pub(crate) use audit::written_keys;
pub(crate) use checks::Fate;
pub use checks::Findings;
pub(crate) use clients::{Clients, FIRST_CLIENT, Request, Role};
pub(crate) use queues::elements_in;

pub use crate::slots::simulation::messaging::run_seed;
