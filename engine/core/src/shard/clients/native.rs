//! Clients of the native protocol: the same session as for RESP, with another encoding.
//!
//! A request becomes an internal command, which the mesh and links carry like any other. Its reply
//! is converted back to the native encoding here.

mod answer;
mod fast_path;
mod frames;
mod polls;
mod replies;
mod requests;
mod scan;
pub(super) mod state;
