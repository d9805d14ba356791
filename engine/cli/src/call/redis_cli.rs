//! The part of redis-cli's command line that health checks use.

use std::ffi::OsString;
use std::io::{IsTerminal, Read, stdin, stdout};
use std::net::{Ipv6Addr, SocketAddr};
use std::num::NonZeroU16;
use std::os::unix::ffi::OsStringExt;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use clap::error::ContextKind;
use clap::{Arg, ArgAction, Parser};
use piccolo_program::exit::{USAGE, fail, one_line, print};
use piccolo_resp::client::{ServerError, error_text};
use piccolo_tls::{Credentials, Files, host_of};

use super::exchange::{Call, CallError};
use super::format::{Style, escape_line};
use super::{DEFAULT_HOST, complete_login, parse_address, seconds};

const PROGRAM: &str = "redis-cli";
const DEFAULT_PORT: u16 = 6379;
const ADVICE: &str = "this is Piccolo, which sends one command from its arguments, as in \
    `redis-cli ping` (see --help); use Redis' own redis-cli for anything else";

/// Piccolo in place of redis-cli, for health checks: sends one command, and prints its reply
#[derive(Parser)]
#[command(name = PROGRAM, version = concat!("(piccolo) ", env!("CARGO_PKG_VERSION")))]
#[command(no_binary_name = true, args_override_self = true)]
#[command(disable_help_flag = true, disable_version_flag = true)]
#[command(args = [
    Arg::new("help").long("help").action(ArgAction::Help).help("Print help"),
    Arg::new("version").short('v').long("version").action(ArgAction::Version).help("Print version"),
    Arg::new("quiet").long("no-auth-warning").action(ArgAction::SetTrue).help("Has no effect"),
    Arg::new("cluster").short('c').action(ArgAction::SetTrue).help("Has no effect"),
])]
struct Arguments {
    /// Host name or IP address
    #[arg(short, default_value = DEFAULT_HOST)]
    host: String,
    /// Port [default: 6379]
    #[arg(short)]
    port: Option<NonZeroU16>,
    /// Unix socket, in place of the host and the port
    #[arg(short)]
    socket: Option<PathBuf>,
    /// In place of the host: redis://USER:PASSWORD@HOST:PORT/DB; rediss:// for TLS
    #[arg(short)]
    url: Option<String>,
    /// User, if there is a password
    #[arg(long)]
    user: Option<OsString>,
    #[arg(short = 'a', long = "pass", allow_hyphen_values = true)]
    #[arg(help = "Password [default: VALKEYCLI_AUTH or REDISCLI_AUTH]")]
    password: Option<OsString>,
    /// Database
    #[arg(short = 'n')]
    database: Option<u64>,
    /// Time limit of the whole call; 0 for none
    #[arg(short, value_name = "SECONDS", default_value = "0", value_parser = seconds)]
    timeout: Duration,
    /// Exit with 1 after NOAUTH too, and print error replies on standard error
    #[arg(short = 'e')]
    is_strict: bool,
    /// Print values without quotes and types, as in a pipe
    #[arg(long, overrides_with = "no_raw")]
    raw: bool,
    /// Print quotes and types, as at a terminal
    #[arg(long)]
    no_raw: bool,
    /// Use TLS
    #[arg(long)]
    tls: bool,
    /// PEM file with the authorities to trust [default: the system's]
    #[arg(long, value_name = "FILE")]
    cacert: Option<PathBuf>,
    /// PEM file with a client certificate
    #[arg(long, value_name = "FILE")]
    cert: Option<PathBuf>,
    /// PEM file with its private key
    #[arg(long, value_name = "FILE")]
    key: Option<PathBuf>,
    /// Also accept a server certificate for this name
    #[arg(long, value_name = "NAME")]
    sni: Option<String>,
    /// Accept any server certificate
    #[arg(long)]
    insecure: bool,
    /// The command and its arguments
    #[arg(trailing_var_arg = true)]
    command: Vec<OsString>,
}

/// Runs as the program `redis-cli`, with the `words` that follow its name.
pub fn run_as_redis_cli(words: impl Iterator<Item = OsString>) -> ExitCode {
    let mut arguments = match Arguments::try_parse_from(words) {
        Ok(arguments) => arguments,
        Err(help) if !help.use_stderr() => return print(PROGRAM, help.to_string()),
        Err(mut error) => {
            // The flag is probably one of Redis' tool, and no typo.
            error.remove(ContextKind::Suggested);
            error.remove(ContextKind::SuggestedArg);
            return fail(PROGRAM, &format!("{}: {ADVICE}", one_line(&error)), USAGE);
        }
    };
    if arguments.command.is_empty() {
        if stdin().is_terminal() || stdin().read_exact(&mut [0]).is_ok() {
            return fail(PROGRAM, &format!("no command is given: {ADVICE}"), USAGE);
        }
        // In `-a $UNSET ping`, the command becomes the password. Redis' tool passes that check.
        arguments.command.push("ping".into());
    }
    arguments.run().unwrap_or_else(|error| error.report(PROGRAM))
}

impl Arguments {
    fn run(self) -> Result<ExitCode, CallError> {
        let (is_terminal, is_strict) = (stdout().is_terminal(), self.is_strict);
        let is_raw = self.raw || !(self.no_raw || is_terminal);
        let call = self.into_call()?;
        let style = Style::of(&call.words, is_raw, is_terminal);
        let reply = call.run()?;
        if let Some(text) = error_text(&reply).filter(|_| is_strict) {
            return Ok(fail(PROGRAM, &escape_line(text), 1));
        }
        let printed = print(PROGRAM, style.format(&reply));
        // Many health checks lack the password, because Redis' tool exits with 0 after any reply.
        let is_healthy = matches!(ServerError::of_reply(&reply), None | Some(ServerError::NoAuth));
        Ok(if is_healthy { printed } else { ExitCode::FAILURE })
    }

    fn into_call(self) -> Result<Call, CallError> {
        let host = self.host.parse::<Ipv6Addr>().map_or(self.host, |ip| format!("[{ip}]"));
        let mut address = parse_address(&self.url.unwrap_or(host), self.port, DEFAULT_PORT)?;
        let variable = ["VALKEYCLI_AUTH", "REDISCLI_AUTH"].into_iter().find_map(std::env::var_os);
        complete_login(&mut address, self.user, self.password.or(variable), self.database);
        if self.tls || address.is_tls_scheme == Some(true) {
            let files = Files { cert: self.cert, key: self.key, ca: self.cacert };
            let credentials = Credentials::load(&files)?;
            // Redis' tool checks no names, so a certificate often has only that of the service.
            let config = if self.insecure {
                credentials.client_config_for_any_certificate()
            } else if is_loopback(&address.host_and_port) {
                credentials.client_config_for_any_name()
            } else {
                credentials.cluster_client_config(self.sni.as_deref())
            };
            address.tls = Some(config.into());
        }
        Ok(Call {
            address,
            unix_socket: self.socket,
            timeout: self.timeout,
            continues_after_failed_login: true,
            words: self.command.into_iter().map(OsString::into_vec).collect(),
        })
    }
}

fn is_loopback(host_and_port: &str) -> bool {
    host_of(host_and_port) == "localhost"
        || host_and_port.parse::<SocketAddr>().is_ok_and(|address| address.ip().is_loopback())
}
