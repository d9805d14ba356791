//! `piccolo call`: sends one command, and prints its reply.

mod exchange;
mod format;
mod redis_cli;

use std::ffi::OsString;
use std::io::{IsTerminal, stdout};
use std::num::NonZeroU16;
use std::os::unix::ffi::OsStringExt;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use clap::Args;
use piccolo_program::exit::{fail, print};
use piccolo_resp::value::{Token, tokens};
use piccolo_tls::{Credentials, host_of};

use crate::tls::TlsFlags;
use crate::transfer::remote::address::Address;
use exchange::{Call, CallError};
use format::Style;
pub use redis_cli::run_as_redis_cli;

const PROGRAM: &str = "piccolo";
const DEFAULT_HOST: &str = "127.0.0.1";
const DEFAULT_PORT: u16 = 7379;

/// Send one Redis command, and print its reply
///
/// Flags go before the command. The exit code is 1 after an error reply, such as LOADING, and
/// without a reply, so `piccolo call PING` is a health check.
#[derive(Args, Debug, Clone)]
pub struct CallArguments {
    /// Client address: HOST:PORT, or redis://USER:PASSWORD@HOST:PORT/DB; rediss:// for TLS
    /// [default: 127.0.0.1:7379]
    #[arg(long, env = "PICCOLO_CALL_ADDRESS", hide_env_values = true, value_name = "ADDR")]
    address: Option<String>,
    /// Port, in place of that of --address
    #[arg(short, long)]
    port: Option<NonZeroU16>,
    /// Unix socket, in place of the host and the port
    #[arg(short = 's', long, value_name = "PATH", conflicts_with_all = ["port", "tls"])]
    unixsocket: Option<PathBuf>,
    /// User, unless the URL has one
    #[arg(long, env = "PICCOLO_CALL_USER", value_name = "NAME")]
    user: Option<OsString>,
    #[arg(
        short = 'a',
        long,
        env = "PICCOLO_CALL_PASSWORD",
        hide_env_values = true,
        allow_hyphen_values = true,
        help = "Password, unless the URL has one [default: PICCOLO_REQUIREPASS, without --address]"
    )]
    password: Option<OsString>,
    /// Database [default: that of the URL, or 0]
    #[arg(short = 'n', long, value_name = "N")]
    database: Option<u64>,
    /// Time limit of the whole call; 0 for none
    #[arg(long, value_name = "SECONDS", default_value = "15", value_parser = seconds)]
    timeout: Duration,
    /// Print values without quotes and types, as in a pipe
    #[arg(long)]
    raw: bool,
    /// Use TLS, which a TLS file also turns on unless the address has redis://
    #[arg(long)]
    tls: bool,
    #[command(flatten)]
    tls_files: TlsFlags,
    /// The command and its arguments
    #[arg(required = true, trailing_var_arg = true)]
    command: Vec<OsString>,
}

/// Runs `piccolo call`, and prints the reply or one line about the failure.
pub fn run(arguments: CallArguments) -> ExitCode {
    let is_raw = arguments.raw || !stdout().is_terminal();
    let outcome = arguments.into_call().and_then(|call| {
        let style = Style::of(&call.words, is_raw, stdout().is_terminal());
        let reply = call.run()?;
        Ok(match tokens(&reply).next() {
            Some(Token::Error(text)) => fail(PROGRAM, &format::escape_line(text), 1),
            _ => print(PROGRAM, style.format(&reply)),
        })
    });
    outcome.unwrap_or_else(|error| error.report(PROGRAM))
}

impl CallArguments {
    fn into_call(self) -> Result<Call, CallError> {
        // Templates for containers leave a variable empty to mean unset.
        let non_empty = |value: Option<OsString>| value.filter(|it| !it.is_empty());
        let text = self.address.filter(|it| !it.is_empty());
        // The password of this machine's node must not go to another server.
        let own_password = std::env::var_os("PICCOLO_REQUIREPASS").filter(|_| text.is_none());
        let password = non_empty(self.password).or(non_empty(own_password));
        let user = non_empty(self.user);
        // A user may need no password.
        let password = password.or(user.is_some().then(OsString::new));
        let text = text.as_deref().unwrap_or(DEFAULT_HOST);
        let mut address = parse_address(text, self.port, DEFAULT_PORT)?;
        complete_login(&mut address, user, password, self.database);
        let files = self.tls_files.files();
        let uses_tls = self.tls || address.is_tls_scheme.unwrap_or(!files.is_empty());
        if uses_tls && self.unixsocket.is_none() {
            address.tls = Some(Credentials::load(&files)?.client_config().into());
        }
        Ok(Call {
            address,
            unix_socket: self.unixsocket,
            timeout: self.timeout,
            continues_after_failed_login: false,
            words: self.command.into_iter().map(OsString::into_vec).collect(),
        })
    }
}

fn parse_address(
    text: &str,
    port: Option<NonZeroU16>,
    default_port: u16,
) -> Result<Address, CallError> {
    let mut address =
        Address::parse("the server", text, default_port).or(Err(CallError::Address))?;
    if let Some(port) = port {
        address.host_and_port = format!("{}:{port}", host_of(&address.host_and_port));
    }
    Ok(address)
}

/// Adds the user and the password where the URL has none, and replaces its database.
fn complete_login(
    address: &mut Address,
    user: Option<OsString>,
    password: Option<OsString>,
    database: Option<u64>,
) {
    if address.credentials.is_empty() {
        address.credentials.extend(password.map(OsString::into_vec));
    }
    if let (Some(user), [_]) = (user, &address.credentials[..]) {
        address.credentials.insert(0, user.into_vec());
    }
    address.database = database.or(address.database);
}

fn seconds(text: &str) -> Result<Duration, &'static str> {
    let time = text.parse().ok().and_then(|seconds| Duration::try_from_secs_f64(seconds).ok());
    time.ok_or("write seconds without a unit, such as 5 or 0.5")
}
