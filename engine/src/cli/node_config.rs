//! `--config` for the commands that use the admin port: a node's configuration file supplies the
//! flags with which to reach that node.

use std::ffi::OsString;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::path::PathBuf;

use clap::error::ErrorKind;
use clap::{Arg, ArgMatches, Command, CommandFactory, value_parser};
use piccolo_tls::AuthClients;

use super::{CommandLine, help};
use crate::config::{ADMIN_PORT, Address, GivenSettings, Host, file};

const FLAG_ID: &str = "node-config";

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
    let flags = connection_flags(&settings, is_given);
    // Next to `--config`, they belong to the same subcommand and precede any `--`.
    let at = words.iter().take_while(|it| !it.as_encoded_bytes().starts_with(b"--config")).count();
    words.splice(at..at, flags);
    CommandLine::command().try_get_matches_from(words)
}

/// Adds `--config` to the command and its subcommands, wherever they have `--admin`.
pub(super) fn add_flag(command: Command) -> Command {
    let command = command.mut_subcommands(add_flag);
    let (Some(admin), None) = (flag_named(&command, "admin"), flag_named(&command, "config"))
    else {
        return command;
    };
    let flag = Arg::new(FLAG_ID)
        .long("config")
        .value_name("FILE")
        .value_parser(value_parser!(PathBuf))
        .global(admin.is_global_set())
        .help("Take the admin address, the secrets and the TLS files from a node's TOML file");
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

/// The flags that reach a node with these settings, except those that are given already.
fn connection_flags(settings: &GivenSettings, is_given: impl Fn(&str) -> bool) -> Vec<OsString> {
    let text = |path: &PathBuf| path.display().to_string();
    let scheme = if settings.has_certificate() { "https://" } else { "" };
    let has_token = settings.admin_token.is_some() || is_given("admin-token");
    // The node's private key is read only if needed, since few users may read it.
    let needs_certificate =
        settings.tls_auth_clients == Some(AuthClients::Yes) && !is_given("tls-cert");
    let address = admin_address(settings, has_token);
    let is_tls_to_own_ip =
        settings.has_certificate() && matches!(address, Address::Known(_)) && !is_given("admin");
    let needs_password = !has_token && !is_given("requirepass") && !is_given("requirepass-file");
    let flags = [
        ("admin", Some(format!("{scheme}{address}"))),
        ("tls-server-name", host_name(settings).filter(|_| is_tls_to_own_ip)),
        ("admin-token", settings.admin_token.as_ref().map(text)),
        ("requirepass", settings.requirepass.clone().filter(|_| needs_password)),
        ("requirepass-file", settings.password_file.as_ref().filter(|_| needs_password).map(text)),
        ("tls-ca", settings.tls_ca.as_ref().map(text)),
        ("tls-cert", settings.tls_cert.as_ref().filter(|_| needs_certificate).map(text)),
        ("tls-key", settings.tls_key.as_ref().filter(|_| needs_certificate).map(text)),
    ];
    let missing = flags.into_iter().filter(|(long, _)| !is_given(long));
    missing.filter_map(|(long, value)| Some(format!("--{long}={}", value?).into())).collect()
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

/// Prefers `host`, which a certificate names. Without a token, a node serves only loopback.
fn admin_address(settings: &GivenSettings, has_token: bool) -> Address {
    let (loopback, port): (IpAddr, _) = match &settings.admin {
        None => (Ipv4Addr::LOCALHOST.into(), ADMIN_PORT),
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
        .filter(|at| has_token || !at.is_non_loopback())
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
            assert_eq!(admin_address(&settings, has_token).to_string(), expected);
        }
    }
}
