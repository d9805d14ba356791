//! cerializer: REST and JSON in front of Piccolo's native Cap'n Proto.
//!
//! * `config`: the startup configuration.
//! * `clock`: coarse and precise clocks.
//! * `http`: the HTTP semantics of the REST API; no I/O.
//! * `resp`: the Redis protocol; no I/O.
//! * `upstream`: connections to the nodes, routing and failover.
//! * `front`: the HTTP server.
//!
//! `docs/applications/rest.md` is the user guide; `cerializer/README.md` is the overview for
//! developers.
#![forbid(unsafe_code)]

mod clock;
mod config;
mod credentials;
mod front;
mod http;
mod key;
mod resp;
mod upstream;

use std::process::ExitCode;

use clap::{CommandFactory, Parser};
use piccolo_program::exit::{USAGE, fail, one_line, print};
use piccolo_program::{logger, process_list, variables};

use config::{Config, Flags};

const PROGRAM: &str = "cerializer";

/// Runs the command line and returns the exit code: 0 success, 1 the server cannot start, 2 a usage
/// error.
pub fn run() -> ExitCode {
    hide_secrets();
    let flags = match Flags::try_parse_from(process_list::arguments()) {
        Ok(flags) => flags,
        Err(help) if !help.use_stderr() => return print(PROGRAM, help.to_string()),
        Err(wrong) => return fail(PROGRAM, &one_line(&wrong), USAGE),
    };
    if let Some(manual) = flags.manual {
        return manual.run(Flags::command());
    }
    let print_config = flags.print_config;
    let config = match Config::load(flags) {
        Ok(config) => config,
        Err(error) => return fail(PROGRAM, &error.to_string(), USAGE),
    };
    let _flush = logger::start_nonblocking(config.log_level, config.log_format);
    variables::warn_of_misspelt::<Flags>("CERIALIZER_");
    if print_config {
        return print(PROGRAM, config.to_toml());
    }
    match front::listener::serve(&config) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => fail(PROGRAM, &error.to_string(), 1),
    }
}

/// Hides the value of each flag whose help calls it a token or a password.
fn hide_secrets() {
    let command = Flags::command();
    let is_secret = |name: &str| {
        let flag = command.get_arguments().find(|it| it.get_long() == Some(name));
        let values = flag.and_then(clap::Arg::get_value_names).unwrap_or_default();
        values.iter().any(|it| matches!(it.as_str(), "TOKEN" | "PASSWORD"))
    };
    process_list::show(&process_list::redact(&process_list::arguments(), is_secret));
}
