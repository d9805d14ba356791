//! Membership tests: real gossip state machines on a virtual network. Time jumps from one event to
//! the next, and one seed determines everything.

mod algorithm;
mod between_clusters;
mod bootstrap;
mod cache_mode;
mod cluster_conflicts;
mod credentials;
mod durable_voters;
mod encryption;
mod failure;
mod figures;
mod foreign;
mod keys_and_versions;
mod locators;
mod malformed;
mod naming;
mod replay;
mod secrets;
mod takeover_evidence;
