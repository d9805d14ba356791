//! The program `cerializer`.
#![forbid(unsafe_code)]

use std::io::Write;
use std::process::ExitCode;

use clap::Parser;
use piccolo_cerializer::config::{Config, Flags};
use piccolo_cerializer::front;
use piccolo_program::exit::{USAGE, fail, one_line};
use piccolo_program::logger;

const PROGRAM: &str = "cerializer";

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    let flags = match Flags::try_parse() {
        Ok(flags) => flags,
        Err(asked) if !asked.use_stderr() => return print(&asked.to_string()),
        Err(wrong) => return fail(PROGRAM, &one_line(&wrong), USAGE),
    };
    let print_config = flags.print_config;
    let config = match Config::load(flags) {
        Ok(config) => config,
        Err(error) => return fail(PROGRAM, &error.to_string(), USAGE),
    };
    if print_config {
        return print(&config.to_toml());
    }
    logger::start(config.log_level);
    match front::listener::serve(&config) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => fail(PROGRAM, &error.to_string(), 1),
    }
}

fn print(text: &str) -> ExitCode {
    match std::io::stdout().write_all(text.as_bytes()) {
        Ok(()) => ExitCode::SUCCESS,
        // `cerializer --help | head -1` is no error.
        Err(error) if error.kind() == std::io::ErrorKind::BrokenPipe => ExitCode::SUCCESS,
        Err(error) => fail(PROGRAM, &format!("cannot print: {error}"), 1),
    }
}
