//! ACL users, as the client's shard sees them. `docs/internals/cluster-state.md` explains the
//! design.
//!
//! | part | what it does |
//! |---|---|
//! | [`login`] | authenticates clients |
//! | [`checks`] | checks commands, and holds them while the node has no lease |
//! | [`revocation`] | applies a new table to the open connections |
//! | [`authority`] | checks a command again that has not begun |

pub(crate) mod authority;
pub(crate) mod checks;
pub(crate) mod login;
mod revocation;
