//! The HTTP side: connections come in, requests are answered.
//!
//! * [`listener`]: accepts, and drains at the end.
//! * [`watch`]: how long a connection may be silent.
//! * [`service`]: which request gets which answer.
//! * [`metrics`]: what is counted.

mod access;
mod batch;
mod body;
mod budget;
mod commands;
mod descriptors;
mod download;
mod export;
mod import;
mod inbound;
pub mod listener;
pub mod metrics;
mod read;
mod representation;
pub mod service;
mod show;
pub mod watch;
mod watched;
mod wave;
mod write;
