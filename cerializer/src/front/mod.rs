//! The HTTP side: connections come in, requests are answered.
//!
//! * [`listener`]: accepts, and drains at the end.
//! * [`activity`]: how long a connection may be silent.
//! * [`service`]: which request gets which answer.
//! * [`metrics`]: what is counted.

mod access;
pub mod activity;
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
mod noting_stream;
mod read;
mod representation;
pub mod service;
mod show;
mod watch;
mod wave;
mod write;
