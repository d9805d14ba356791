//! Runs a command line, and turns its outcome into an exit code.

use std::io::{Stdout, Write};
use std::path::Path;
use std::process::ExitCode;

use clap::error::ErrorKind;
use clap::{ArgMatches, CommandFactory, FromArgMatches};
use piccolo_cli::{CliError, config, terminal};
use piccolo_command::secrets;
use piccolo_program::exit::{USAGE, fail, one_line, print_stderr};
use piccolo_program::{logger, process_list, variables};

use super::redis_server::{self, hints};
use super::{
    CommandLine, backup, certificate, cluster_backup, dev, help_of, init, parse_arguments,
};
use crate::config::ServeConfig;
use crate::config::flags::ServeArguments;
use crate::io;

/// Why a command has ended early.
enum Failure {
    /// One line for standard error, and the exit code.
    Error(String, u8),
    /// A usage error, or a request for help or the version.
    Parser(clap::Error),
    /// `piccolo members | head -1` is no error.
    ClosedPipe,
}

/// Runs the command line of this process as the program `piccolo`.
pub fn run() -> ExitCode {
    dispatch(&mut std::io::stdout()).unwrap_or_else(Failure::report)
}

fn dispatch(out: &mut Stdout) -> Result<ExitCode, Failure> {
    let words = process_list::arguments();
    if let Some(arguments) = redis_server::arguments_in(&words) {
        return Ok(redis_server::run(arguments));
    }
    let shown = process_list::redact(&words, |flag| secrets::is_setting(flag.as_bytes()));
    process_list::show(&shown);
    let program = words.first().and_then(|path| Path::new(path).file_name());
    if program.is_some_and(|name| name == "redis-cli" || name == "valkey-cli") {
        return Ok(piccolo_cli::call::run_as_redis_cli(words.into_iter().skip(1)));
    }
    let may_name_host = words.get(1).is_some_and(|it| it == "call")
        && words.iter().rev().skip(1).any(|it| it == "-h");
    let matches = parse_arguments(words).map_err(|error| match Failure::from(error) {
        // With redis-cli's `-h HOST`, a health check would print the help and always pass.
        Failure::Parser(help) if may_name_host && !help.use_stderr() => {
            Failure::Error("-h takes no host: use --address HOST:PORT".into(), USAGE)
        }
        failure => failure,
    })?;
    match CommandLine::from_arg_matches(&matches)? {
        CommandLine::Serve(arguments) => return serve(*arguments, out),
        CommandLine::RedisServer { arguments } => return Ok(redis_server::run(&arguments)),
        CommandLine::Init(flags) => init::run(&flags, out)?,
        CommandLine::Certificate(flags) => certificate::run(flags, out)?,
        CommandLine::Dev(flags) => return run_dev_cluster(flags, out),
        CommandLine::Call(arguments) => return Ok(piccolo_cli::call::run(arguments)),
        CommandLine::Status(flags) => {
            return Ok(piccolo_cli::status::run(&flags, terminal::is_colored(), out)?.into());
        }
        CommandLine::Top(flags) => piccolo_cli::top::run(&flags, terminal::supports_ansi(), out)?,
        CommandLine::Members(flags) => piccolo_cli::members::run(&flags, out)?,
        CommandLine::Ring(flags) => piccolo_cli::ring::run(&flags, out)?,
        CommandLine::Locate(flags) => piccolo_cli::locate::run(flags, out)?,
        CommandLine::Config(flags) => config::run(&flags, out)?,
        CommandLine::Moves(flags) => piccolo_cli::moves::run(&flags, out)?,
        CommandLine::Backup => back_up(&matches, out)?,
        CommandLine::Restore(flags) => piccolo_cli::backup::restore(&flags, out)?,
        CommandLine::Leave(flags) => piccolo_cli::leave::run(&flags, out)?,
        CommandLine::Remove(flags) => piccolo_cli::remove::run(&flags, out)?,
        CommandLine::Recover(flags) => piccolo_cli::recover::run(&flags, out)?,
        CommandLine::Export(flags) => piccolo_cli::export::run(&flags, out)?,
        CommandLine::Import(flags) => piccolo_cli::import::run(&flags, out)?,
        CommandLine::Manual(manual) => return Ok(manual.run(CommandLine::command())),
    }
    Ok(ExitCode::SUCCESS)
}

/// Needs the matches, since the kind of backup depends on where each flag came from.
fn back_up(matches: &ArgMatches, out: &mut Stdout) -> Result<(), Failure> {
    let (_, flags) = matches.subcommand().expect("a subcommand is required");
    if let Some(outcome) = cluster_backup::run_unless_local(flags, out) {
        return Ok(outcome?);
    }
    Ok(backup::run(&FromArgMatches::from_arg_matches(flags)?, out)?)
}

fn run_dev_cluster(flags: dev::DevFlags, out: &mut Stdout) -> Result<ExitCode, Failure> {
    let mut cluster = dev::Cluster::of(flags)?;
    // Print the error first: stopping the nodes can take a while.
    let code = report(cluster.run(out));
    cluster.stop(out);
    Ok(code)
}

/// Loads the configuration, starts the logger, and runs the node until it stops. With
/// `--print-config`, prints the configuration instead of running.
fn serve(arguments: ServeArguments, out: &mut Stdout) -> Result<ExitCode, Failure> {
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    let (print_config, file) = (arguments.print_config, arguments.config.clone());
    let mut config = ServeConfig::load(arguments, cores).map_err(|error| {
        let hint = file.as_deref().and_then(hints::for_file);
        hint.map_or_else(|| error.into(), |hint| Failure::Error(hint, USAGE))
    })?;
    if let Some(container_bytes) = io::cgroup::memory_limit_bytes() {
        config.fit_default_shards(container_bytes);
    }
    // Before the logger starts, since loading logs lines that describe a running node.
    if print_config {
        io::check_node_files(&config)?;
    }
    let log_format = config.given.log_format.unwrap_or_default();
    let _flush = logger::start_nonblocking(config.log_level, log_format);
    variables::warn_of_misspelt::<ServeArguments>("PICCOLO_");
    // It is not trimmed: clients that read the same secret send the whitespace too.
    if config.requirepass.as_ref().is_some_and(|it| it.trim_start_matches('\u{feff}').trim() != it)
    {
        tracing::warn!(
            target: "piccolo",
            "--requirepass begins or ends with a newline or another invisible character, which \
             clients must send too: remove it, or use --requirepass-file, which ignores it"
        );
    }
    // An error is reported here, while the logger still runs.
    if print_config {
        let toml = config.effective_settings().to_toml();
        return Ok(report(write!(out, "{toml}").map_err(CliError::Output)));
    }
    Ok(report(io::run_node(config)))
}

fn report(outcome: Result<(), impl Into<Failure>>) -> ExitCode {
    outcome.map_or_else(|error| error.into().report(), |()| ExitCode::SUCCESS)
}

impl Failure {
    /// Prints the message, and returns the exit code.
    fn report(self) -> ExitCode {
        match self {
            Self::Error(message, code) => fail("piccolo", &message, code),
            Self::ClosedPipe => ExitCode::SUCCESS,
            Self::Parser(help) if !help.use_stderr() => {
                report(write!(std::io::stdout(), "{help}").map_err(CliError::Output))
            }
            Self::Parser(help)
                if help.kind() == ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand =>
            {
                print_stderr(&help.to_string());
                ExitCode::from(USAGE)
            }
            Self::Parser(error) => {
                let command = std::env::args_os().nth(1);
                let help = help_of(command.as_deref());
                let hint =
                    command.filter(|it| it == "serve").and_then(|_| hints::for_argument(&error));
                let message = hint.unwrap_or_else(|| one_line(&error));
                Self::Error(format!("{message} (see `{help}`)"), USAGE).report()
            }
        }
    }
}

impl From<clap::Error> for Failure {
    fn from(error: clap::Error) -> Self {
        Self::Parser(error)
    }
}

/// Converts errors that have an `exit_code`. A pattern binds the error of writing the output.
macro_rules! failure_from {
    ($($Error:ty $(: $output:pat => $cause:ident)?,)*) => {$(
        impl From<$Error> for Failure {
            fn from(error: $Error) -> Self {
                $(if let $output = &error && $cause.kind() == std::io::ErrorKind::BrokenPipe {
                    return Self::ClosedPipe;
                })?
                Self::Error(error.to_string(), error.exit_code())
            }
        }
    )*};
}

failure_from! {
    CliError: CliError::Output(cause) => cause,
    config::ConfigError: config::ConfigError::Other(CliError::Output(cause)) => cause,
    piccolo_cli::backup::BackupError,
    piccolo_cli::export::ExportError,
    piccolo_cli::import::FollowError,
    crate::config::ConfigError,
    io::NodeError,
}
