//! The program `cerializer`.
#![forbid(unsafe_code)]

use std::process::ExitCode;

use clap::CommandFactory;
use piccolo_cerializer::config::{Config, Flags};
use piccolo_cerializer::front;
use piccolo_program::exit::{USAGE, fail, one_line, print};
use piccolo_program::logger::{self, LogFormat};
use piccolo_program::variables;

const PROGRAM: &str = "cerializer";

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    let (flags, log_format) = match LogFormat::parse_with::<Flags>() {
        Ok(parsed) => parsed,
        Err(help) if !help.use_stderr() => return print(PROGRAM, help.to_string()),
        Err(wrong) => return fail(PROGRAM, &one_line(&wrong), USAGE),
    };
    if let Some(manual) = flags.manual {
        return manual.run(Flags::command());
    }
    let print_config = flags.print_config;
    let (config, log_format) = match Config::load_with_log_format(flags, log_format) {
        Ok(loaded) => loaded,
        Err(error) => return fail(PROGRAM, &error.to_string(), USAGE),
    };
    let _flush = logger::start_nonblocking(config.log_level, log_format);
    variables::warn_of_misspelt::<Flags>("CERIALIZER_");
    if print_config {
        return print(PROGRAM, config.to_toml() + &log_format.to_toml());
    }
    match front::listener::serve(&config) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => fail(PROGRAM, &error.to_string(), 1),
    }
}
