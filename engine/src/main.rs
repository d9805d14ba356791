//! The `piccolo` binary: runs a node or a local development cluster, or administers a running node.
#![forbid(unsafe_code)]

use std::io::{Stdout, Write};
use std::process::ExitCode;

use clap::error::ErrorKind;
use clap::{ArgMatches, CommandFactory, FromArgMatches};
use piccolo_cli::config::ConfigError;
use piccolo_cli::import::{ImportFlags, ImportModeFlags, ImportTlsFlags};
use piccolo_cli::leave::LeaveModeFlags;
use piccolo_cli::{CliError, terminal};
use piccolo_engine::cli::{self, Cli, Command, dev};
use piccolo_engine::config::{AddedSettings, Config, ServeFlags};
use piccolo_program::exit::{USAGE, fail, one_line, print_stderr};
use piccolo_program::logger;
use piccolo_program::variables;
use piccolo_store::allocator::{self, Allocator};

const PROGRAM: &str = "piccolo";

#[global_allocator]
static ALLOCATOR: Allocator = Allocator;

fn main() -> ExitCode {
    allocator::extend_purge_delay();
    let mut out = std::io::stdout();
    let matches = cli::parse_arguments(std::env::args_os().collect());
    match matches.as_ref().ok().and_then(|it| cli::cluster_backup::run(it, &mut out)) {
        Some(Ok(())) => return ExitCode::SUCCESS,
        Some(Err(error)) => return fail(PROGRAM, &error.to_string(), error.exit_code()),
        None => {}
    }
    match matches.as_ref().ok().and_then(|it| cli::export::run(it, &mut out)) {
        Some(Ok(())) => return ExitCode::SUCCESS,
        Some(Err(error)) => return fail(PROGRAM, &error.to_string(), error.exit_code()),
        None => {}
    }
    match matches.as_ref().ok().and_then(|it| cli::config::run(it, &mut out)) {
        Some(Ok(())) => return ExitCode::SUCCESS,
        Some(Err(ConfigError::Other(error))) => return to_exit_code(Err(error)),
        Some(Err(error)) => return fail(PROGRAM, &error.to_string(), error.exit_code()),
        None => {}
    }
    let (cli, added, matches) = match matches.and_then(|it| parse_command_line(&it)) {
        Ok(parsed) => parsed,
        Err(help_or_version) if !help_or_version.use_stderr() => {
            return to_exit_code(write!(out, "{help_or_version}").map_err(CliError::Output));
        }
        Err(no_arguments)
            if no_arguments.kind() == ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand =>
        {
            print_stderr(&no_arguments.to_string());
            return ExitCode::from(USAGE);
        }
        Err(usage_error) => {
            let help = cli::help_of(std::env::args_os().nth(1).as_deref());
            let message = format!("{} (see `{help}`)", one_line(&usage_error));
            return fail(PROGRAM, &message, USAGE);
        }
    };
    to_exit_code(match cli.command {
        Command::Serve(flags) => return serve(*flags, added, &mut out),
        Command::Dev(flags) => {
            return run_dev_cluster(flags, matches.get_flag(dev::TLS_FLAG), &mut out);
        }
        Command::Status(flags) => {
            match piccolo_cli::status::run_with_added(
                &flags,
                &matches,
                terminal::is_colored(),
                &mut out,
            ) {
                Ok(code) => return ExitCode::from(code),
                Err(error) => Err(error),
            }
        }
        Command::Top(flags) => piccolo_cli::top::run(&flags, terminal::supports_ansi(), &mut out),
        Command::Backup(flags) => cli::backup::run(&flags, &mut out),
        Command::Moves(flags) => piccolo_cli::moves::run(&flags, &mut out),
        Command::Recover(flags) => piccolo_cli::recover::run(&flags, &mut out),
        Command::Members(flags) => piccolo_cli::members::run(&flags, &mut out),
        Command::Ring(flags) => piccolo_cli::ring::run(&flags, &mut out),
        Command::Locate(flags) => piccolo_cli::locate::run(flags, &mut out),
        Command::Import(flags) => return import(&flags, &matches, &mut out),
        Command::Leave(flags) => match LeaveModeFlags::from_arg_matches(&matches) {
            Ok(mode) => mode.run(&flags, &mut out),
            Err(error) => return fail(PROGRAM, &one_line(&error), USAGE),
        },
        Command::Remove(flags) => piccolo_cli::remove::run(&flags, &mut out),
        Command::Manual(manual) => return manual.run(Cli::command()),
    })
}

/// Also returns the matches of the subcommand.
fn parse_command_line(
    matches: &ArgMatches,
) -> Result<(Cli, AddedSettings, ArgMatches), clap::Error> {
    let of_subcommand = matches.subcommand().map(|(_, of)| of.clone()).unwrap_or_default();
    Ok((Cli::from_arg_matches(matches)?, AddedSettings::from_parsed_args(matches), of_subcommand))
}

/// Prints the error, if any, and returns its exit code. A broken output pipe counts as success.
fn to_exit_code(outcome: Result<(), CliError>) -> ExitCode {
    match outcome {
        Ok(()) => ExitCode::SUCCESS,
        // `piccolo members | head -1` is no error.
        Err(CliError::Output(error)) if error.kind() == std::io::ErrorKind::BrokenPipe => {
            ExitCode::SUCCESS
        }
        Err(error) => fail(PROGRAM, &error.to_string(), error.exit_code()),
    }
}

fn import(flags: &ImportFlags, matches: &ArgMatches, out: &mut Stdout) -> ExitCode {
    match (ImportModeFlags::from_arg_matches(matches), ImportTlsFlags::from_arg_matches(matches)) {
        (Ok(mode), Ok(tls)) => match mode.run(flags, &tls, out) {
            Ok(()) => ExitCode::SUCCESS,
            Err(error) => fail(PROGRAM, &error.to_string(), error.exit_code()),
        },
        (Err(error), _) | (_, Err(error)) => fail(PROGRAM, &one_line(&error), USAGE),
    }
}

fn run_dev_cluster(flags: dev::DevFlags, tls: bool, out: &mut Stdout) -> ExitCode {
    let create = if tls { dev::Cluster::with_tls } else { dev::Cluster::of };
    let mut cluster = match create(flags) {
        Ok(cluster) => cluster,
        Err(error) => return to_exit_code(Err(error)),
    };
    // Print the error first: stopping the nodes can take a while.
    let code = to_exit_code(cluster.run(out));
    cluster.stop(out);
    code
}

/// Loads the configuration, starts the logger, and runs the node until it stops. With
/// `--print-config`, prints the configuration instead of running.
fn serve(flags: ServeFlags, added: AddedSettings, out: &mut Stdout) -> ExitCode {
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    let print_config = flags.print_config;
    let (config, added) = match Config::load_with_added(flags, added, cores) {
        Ok(loaded) => loaded,
        Err(error) => return fail(PROGRAM, &error.to_string(), error.exit_code()),
    };
    // Before the logger starts, since loading logs lines that describe a running node.
    if print_config && let Err(error) = piccolo_engine::io::check_files(&config, &added) {
        return fail(PROGRAM, &error.to_string(), error.exit_code());
    }
    let _flush = logger::start_nonblocking(config.log_level, added.log_format.unwrap_or_default());
    variables::warn_of_misspelt::<ServeFlags>("PICCOLO_");
    // It is not trimmed: clients that read the same secret send the whitespace too.
    if config.requirepass.as_ref().is_some_and(|it| it.trim_start_matches('\u{feff}').trim() != it)
    {
        tracing::warn!(
            "--requirepass begins or ends with a newline or another invisible character, which \
             clients must send too: remove it, or use --requirepass-file, which ignores it"
        );
    }
    if print_config {
        let toml = config.to_toml_with_added(&added);
        return to_exit_code(write!(out, "{toml}").map_err(CliError::Output));
    }
    match piccolo_engine::io::serve_with_added(&config, &added) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => fail(PROGRAM, &error.to_string(), error.exit_code()),
    }
}
