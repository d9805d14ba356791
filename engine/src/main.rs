//! The `piccolo` binary: runs a node or a local development cluster, or administers a running node.
#![forbid(unsafe_code)]

use std::process::ExitCode;

use piccolo_store::allocator::{self, Allocator};

#[global_allocator]
static ALLOCATOR: Allocator = Allocator;

fn main() -> ExitCode {
    allocator::extend_purge_delay();
    piccolo_engine::run()
}
