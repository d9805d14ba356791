//! The encodings of a cluster's backup, which nodes and the command line share.
//! `docs/internals/backup-protocol.md` describes the design.

pub mod coordinated_cut;
pub mod file;
pub mod message;
pub mod piece;
