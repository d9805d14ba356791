//! `--config` for `piccolo call` and the commands that use the admin port: a node's configuration
//! file supplies the flags with which to reach that node.

use std::ffi::OsString;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::path::PathBuf;

use clap::error::ErrorKind;
use clap::{Arg, ArgMatches, Command, CommandFactory, value_parser};
use piccolo_program::password;
use piccolo_tls::AuthClients;

use super::{CommandLine, help};
use crate::config::{ADMIN_PORT, Address, CLIENT_PORT, GivenSettings, Host, file};

const FLAG_ID: &str = "node-config";
const CALL: &str = "call";

/// The name of each flag, and its value unless the flag is not needed.
type Flags = Vec<(&'static str, Option<String>)>;

/// Parses a command line of `piccolo`. The file of `--config` fills in the flags that neither the
/// command line nor the environment gives.
///
/// # Errors
///
/// The command line or the file is invalid, or help was requested.
pub(crate) fn parse_arguments(mut words: Vec<OsString>) -> Result<ArgMatches, clap::Error> {
    let mut root = help::with_groups(CommandLine::command());
    let matches = root.try_get_matches_from_mut(&words)?;
    let Some((command, given, path)) = find_flag(&root, &matches) else { return Ok(matches) };
    let settings = file::read_given(path)
        .map_err(|error| clap::Error::raw(ErrorKind::ValueValidation, error))?;
    // The addresses of `leave ADDR...` replace that of the file, but keep its scheme. Names do not.
    let leavers = given.try_get_many::<String>("nodes").ok().flatten();
    let mut leavers: Vec<&String> = leavers.into_iter().flatten().collect();
    if !leavers.iter().all(|it| it.contains(':')) {
        leavers.clear();
    }
    for word in &mut words {
        if settings.has_certificate()
            && let Some(address) =
                leavers.iter().find(|it| word.to_string_lossy().trim() == it.as_str())
            && !address.contains("://")
        {
            *word = format!("https://{address}").into();
        }
    }
    let is_given = |long: &str| {
        (long == "admin" && !leavers.is_empty())
            || flag_named(command, long)
                .is_some_and(|flag| given.contains_id(flag.get_id().as_str()))
    };
    let flags = if command.get_name() == CALL {
        if is_given("address") {
            // The node's password must not go to another server.
            let text = "give either --config or an address, not both";
            return Err(clap::Error::raw(ErrorKind::ArgumentConflict, text));
        }
        call_flags(&settings).map_err(|why| clap::Error::raw(ErrorKind::Io, why))?
    } else {
        admin_flags(&settings, is_given)
    };
    let missing = flags.into_iter().filter(|(long, _)| !is_given(long));
    let flags = missing.filter_map(|(long, value)| Some(format!("--{long}={}", value?).into()));
    // Next to `--config`, they belong to the same subcommand and precede any `--`.
    let at = words.iter().take_while(|it| !it.as_encoded_bytes().starts_with(b"--config")).count();
    words.splice(at..at, flags);
    CommandLine::command().try_get_matches_from(words)
}

/// Adds `--config` to `piccolo call`, and to each command or subcommand that has `--admin`.
pub(super) fn add_flag(command: Command) -> Command {
    let command = command.mut_subcommands(add_flag);
    let address =
        flag_named(&command, if command.get_name() == CALL { "address" } else { "admin" });
    let (Some(address), None) = (address, flag_named(&command, "config")) else {
        return command;
    };
    let flag = Arg::new(FLAG_ID)
        .long("config")
        .value_name("FILE")
        .value_parser(value_parser!(PathBuf))
        .global(address.is_global_set())
        .help("Take the address, the secrets and the TLS files from a node's TOML file");
    command.arg(flag)
}

fn flag_named<'a>(command: &'a Command, long: &str) -> Option<&'a Arg> {
    command.get_arguments().find(|flag| flag.get_long() == Some(long))
}

/// The subcommand that was given `--config`, its matches, and the path.
fn find_flag<'a>(
    command: &'a Command,
    matches: &'a ArgMatches,
) -> Option<(&'a Command, &'a ArgMatches, &'a PathBuf)> {
    if let Ok(Some(path)) = matches.try_get_one(FLAG_ID) {
        return Some((command, matches, path));
    }
    let (name, matches) = matches.subcommand()?;
    find_flag(command.find_subcommand(name)?, matches)
}

/// The flags that reach the admin port of a node with these settings.
fn admin_flags(settings: &GivenSettings, is_given: impl Fn(&str) -> bool) -> Flags {
    let scheme = if settings.has_certificate() { "https://" } else { "" };
    let has_token = settings.admin_token.is_some() || is_given("admin-token");
    let address = local_address(settings, settings.admin.as_ref(), ADMIN_PORT, has_token);
    let is_tls_to_own_ip =
        settings.has_certificate() && matches!(address, Address::Known(_)) && !is_given("admin");
    let needs_password = !has_token && !is_given("requirepass") && !is_given("requirepass-file");
    let mut flags = vec![
        ("admin", Some(format!("{scheme}{address}"))),
        ("tls-server-name", host_name(settings).filter(|_| is_tls_to_own_ip)),
        ("admin-token", text(settings.admin_token.as_ref())),
        ("requirepass", settings.requirepass.clone().filter(|_| needs_password)),
        ("requirepass-file", text(settings.password_file.as_ref()).filter(|_| needs_password)),
    ];
    flags.extend(tls_flags(settings, is_given("tls-cert")));
    flags
}

/// The flags that reach its client port. Fails if its password file is unusable.
fn call_flags(settings: &GivenSettings) -> Result<Flags, String> {
    let scheme = if settings.has_certificate() { "rediss://" } else { "redis://" };
    let address = local_address(settings, settings.client.as_ref(), CLIENT_PORT, true);
    let read =
        |file: &PathBuf| password::read(file).map_err(|why| format!("{}: {why}", file.display()));
    let password = settings.password_file.as_ref().map(read).transpose()?;
    let mut flags = vec![
        ("address", Some(format!("{scheme}{address}"))),
        ("password", password.or_else(|| settings.requirepass.clone())),
    ];
    flags.extend(tls_flags(settings, false));
    Ok(flags)
}

fn tls_flags(settings: &GivenSettings, is_certificate_given: bool) -> Flags {
    // The node's private key is read only if needed, since few users may read it.
    let needs_certificate =
        settings.tls_auth_clients == Some(AuthClients::Yes) && !is_certificate_given;
    vec![
        ("tls-ca", text(settings.tls_ca.as_ref())),
        ("tls-cert", text(settings.tls_cert.as_ref()).filter(|_| needs_certificate)),
        ("tls-key", text(settings.tls_key.as_ref()).filter(|_| needs_certificate)),
    ]
}

fn text(path: Option<&PathBuf>) -> Option<String> {
    path.map(|path| path.display().to_string())
}

/// The name by which clients know the node, and which its certificate therefore has.
fn host_name(settings: &GivenSettings) -> Option<String> {
    let ((Some(Address::Named(name, _)), _) | (_, Some(Host::Name(name)))) =
        (&settings.advertise_client, &settings.host)
    else {
        return None;
    };
    let is_auto = settings.host.as_ref().is_some_and(|it| it.is_auto() && it.to_string() == *name);
    (!is_auto && piccolo_tls::server_name(name).is_ok()).then(|| name.clone())
}

/// The address at which the node's machine reaches a `listener`. Prefers `host`, which a
/// certificate names, if the port `serves_host`: without a token, the admin port does not.
fn local_address(
    settings: &GivenSettings,
    listener: Option<&Address>,
    default_port: u16,
    serves_host: bool,
) -> Address {
    let (loopback, port): (IpAddr, _) = match listener {
        None => (Ipv4Addr::LOCALHOST.into(), default_port),
        Some(Address::Known(at)) if at.ip() == Ipv4Addr::UNSPECIFIED => {
            (Ipv4Addr::LOCALHOST.into(), at.port())
        }
        Some(Address::Known(at)) if at.ip() == Ipv6Addr::UNSPECIFIED => {
            (Ipv6Addr::LOCALHOST.into(), at.port())
        }
        Some(address) => return address.clone(),
    };
    let at_host = settings.host.as_ref().filter(|it| !it.is_auto()).map(|it| it.with_port(port));
    at_host
        .filter(|at| serves_host || !at.is_non_loopback())
        .unwrap_or_else(|| Host::Ip(loopback).with_port(port))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_addresses_of_leave_replace_that_of_the_file() {
        let path = std::env::temp_dir().join(format!("piccolo-leave-{}.toml", std::process::id()));
        for (text, expected) in [("", "a:1"), ("tls-cert = 'cert.pem'", "https://a:1")] {
            std::fs::write(&path, text).unwrap();
            let words = ["piccolo", "leave", "a:1", "--config", path.to_str().unwrap()];
            let matches = parse_arguments(words.map(OsString::from).to_vec()).unwrap();
            std::fs::remove_file(&path).unwrap();
            let given = matches.subcommand().unwrap().1;
            assert!(!given.contains_id("addresses"));
            assert_eq!(given.get_one::<String>("nodes").unwrap(), expected);
        }
    }

    #[test]
    fn the_names_of_leave_go_to_the_node_of_the_file() {
        let path = std::env::temp_dir().join(format!("piccolo-name-{}.toml", std::process::id()));
        std::fs::write(&path, "tls-cert = 'cert.pem'\nadmin = '127.0.0.1:9'").unwrap();
        let words = ["piccolo", "leave", "db4", "--config", path.to_str().unwrap()];
        let matches = parse_arguments(words.map(OsString::from).to_vec()).unwrap();
        std::fs::remove_file(&path).unwrap();
        let given = matches.subcommand().unwrap().1;
        assert_eq!(given.get_one::<String>("addresses").unwrap(), "https://127.0.0.1:9");
        assert_eq!(given.get_one::<String>("nodes").unwrap(), "db4");
    }

    #[test]
    fn the_address_is_one_at_which_the_node_serves_operators() {
        for (host, admin, has_token, expected) in [
            ("", "", false, "127.0.0.1:7381"),
            ("db1", "", false, "127.0.0.1:7381"),
            ("db1", "", true, "db1:7381"),
            ("127.0.0.2", "", false, "127.0.0.2:7381"),
            ("db1", "0.0.0.0:9", true, "db1:9"),
            ("db1", "127.0.0.1:9", true, "127.0.0.1:9"),
            ("", "[::]:9", true, "[::1]:9"),
        ] {
            let settings = GivenSettings {
                host: host.parse().ok(),
                admin: admin.parse().ok(),
                ..GivenSettings::default()
            };
            let address = local_address(&settings, settings.admin.as_ref(), ADMIN_PORT, has_token);
            assert_eq!(address.to_string(), expected);
        }
    }
}
