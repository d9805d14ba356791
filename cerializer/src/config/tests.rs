use clap::{CommandFactory, FromArgMatches};
use piccolo_program::config_file::setting_names;
use piccolo_program::exit::one_line;

use super::*;

fn flags(line: &str) -> Flags {
    let command = Flags::command().no_binary_name(true).mut_args(|flag| flag.env(None::<&str>));
    let matches = command.try_get_matches_from(line.split_whitespace()).unwrap();
    Flags::from_arg_matches(&matches).unwrap()
}

fn config(line: &str) -> Config {
    Config::load(flags(line)).unwrap()
}

fn refusal(line: &str) -> String {
    let message = Config::load(flags(line)).unwrap_err().to_string();
    assert!(!message.contains('\n'), "one line: {message}");
    message
}

#[test]
fn a_host_name_is_an_address() {
    assert_eq!(config("--listen localhost:8081").listen.to_string(), "127.0.0.1:8081");
}

#[test]
fn defaults_listen_on_this_machine_only() {
    let config = config("");
    assert_eq!(config.listen.to_string(), "127.0.0.1:8080");
    assert_eq!(config.nodes, ["127.0.0.1:7379"]);
    assert_eq!((config.body_bytes_max, config.connections_max), (64 << 20, 10_000));
    assert_eq!(config.drain, Duration::from_secs(30));
    assert!(config.node_timeout > Duration::from_secs(5));
}

#[test]
fn an_address_open_to_others_needs_a_token() {
    let open = "--listen 0.0.0.0:8080";
    assert!(refusal(open).contains("set --token too"));
    assert!(refusal("--listen [::]:8080").contains("set --token too"));
    assert_eq!(config(&format!("{open} --token t")).token.as_deref(), Some("t"));
}

#[test]
fn an_out_of_range_value_is_reported_with_its_flag() {
    for (line, named) in [
        ("--listen 127.0.0.1:0", "--listen"),
        ("--nodes nowhere", "--nodes"),
        ("--nodes a:1,b", "\"b\""),
        ("--body-bytes-max 10", "--body-bytes-max 10"),
        ("--body-bytes-max 65m", "--body-bytes-max"),
        ("--connections-max 0", "--connections-max 0"),
        ("--idle-timeout 0", "--idle-timeout 0"),
        ("--cors-origins app.example", "such as https://app.example"),
        ("--cors-origins *", "set --token too"),
        ("--read-token r", "set --token too"),
        ("--read-token r --token r", "a different value"),
        ("--drain 3601", "--drain 3601"),
        ("--node-timeout 5", "--node-timeout 5"),
    ] {
        assert!(refusal(line).contains(named), "{line}: {}", refusal(line));
    }
    let empty = Flags {
        settings: Settings { token: Some(String::new()), ..Settings::default() },
        ..Flags::default()
    };
    assert!(Config::load(empty).unwrap_err().to_string().contains("--token"));
}

#[test]
fn any_password_that_a_node_accepts_is_valid() {
    let load = |password: &str| {
        let (node_password, token) = (Some(password.into()), Some("t".into()));
        let settings = Settings { token, node_password, ..Settings::default() };
        Config::load(Flags { settings, ..Flags::default() })
    };
    for password in ["a long one", "p\u{e4}sswort", "two\nlines", &"x".repeat(1024)] {
        assert_eq!(load(password).unwrap().node_password.as_deref(), Some(password));
    }
    for password in ["", &"x".repeat(1025)] {
        assert!(load(password).unwrap_err().to_string().starts_with("--node-password: "));
    }
}

#[test]
fn an_invalid_value_is_refused_with_an_example() {
    let command = || Flags::command().no_binary_name(true).mut_args(|flag| flag.env(None::<&str>));
    for (flag, value, example) in [
        ("--listen", "localhost", "such as 127.0.0.1:8080"),
        ("--listen", "8080", "such as 127.0.0.1:8080"),
        ("--drain", "30s", "seconds, such as 30"),
        ("--log-level", "loud", "such as info"),
        ("--log-format", "xml", "such as json"),
    ] {
        let error = command().try_get_matches_from([flag, value]).unwrap_err();
        assert!(one_line(&error).contains(example), "{}", one_line(&error));
    }
}

#[test]
fn the_printed_configuration_round_trips_without_secrets() {
    let printed = config(
        "--nodes rediss://a:1,b:2 --token hush --body-bytes-max 1m --log-level debug \
         --log-format json --users allow --node-user web --local-reads yes --cluster-name shop",
    )
    .to_toml();
    assert!(!printed.contains("hush") && printed.contains("# token is set"), "{printed}");
    let file = std::env::temp_dir().join(format!("cerializer-{}.toml", std::process::id()));
    std::fs::write(&file, &printed).unwrap();
    let again = config(&format!("--config {} --token hush", file.display()));
    std::fs::remove_file(&file).unwrap();
    assert_eq!(again.to_toml(), printed);
    assert_eq!((again.log_format, again.users), (LogFormat::Json, UsersMode::Allow));
    assert_eq!((again.body_bytes_max, again.node_user.as_deref()), (1 << 20, Some("web")));
    assert!(again.has_local_reads && again.client_tls.is_some());
    let secrets = ["token", "token-alternate", "read-token", "monitoring-token", "node-password"];
    for name in setting_names::<Settings>() {
        let is_left_out = secrets.contains(&name.as_str()) || name.starts_with("tls-");
        assert_eq!(printed.contains(&format!("{name} = ")), !is_left_out, "{name}");
    }
}

#[test]
fn a_security_setting_that_cannot_take_effect_is_refused() {
    for (line, advice) in [
        ("--users require --token hush", "omit --token"),
        ("--token-alternate hush", "needs --token"),
        ("--token t --read-token hush --token-alternate hush", "must differ"),
        ("--token t --token-alternate=", "--token-alternate"),
        ("--tls-mode require", "need --tls-cert"),
        ("--tls-auth-clients yes", "need --tls-cert"),
        ("--tls-key k", "need --tls-cert"),
        ("--tls-cert /nonexistent", "cannot read"),
        ("--node-user=", "--node-user"),
        ("--nodes redis://a:1,rediss://b:1", "mixes"),
        ("--nodes rediss://ada:hush@a:1", "--node-password"),
    ] {
        let message = refusal(line);
        assert!(message.contains(advice) && !message.contains("hush"), "{line}: {message}");
    }
}

#[test]
fn each_unprotected_part_has_one_warning() {
    for (line, subjects) in [
        ("--token t --nodes localhost:1,[::1]:1", &[][..]),
        ("--listen 0.0.0.0:1 --token t --nodes a:1", &["HTTP", "connections", "--token"]),
        ("--listen 0.0.0.0:1 --token t --node-user web", &["HTTP"]),
        ("--listen 0.0.0.0:1 --users require --nodes rediss://a:1", &["HTTP"]),
    ] {
        let warnings = config(line).warnings();
        let found: Vec<_> = warnings.iter().filter_map(|text| text.split(' ').next()).collect();
        assert_eq!(found, subjects, "{line}");
    }
}

#[test]
fn the_cluster_name_is_checked_and_printed() {
    assert!(config("--cluster-name shop").to_toml().contains("cluster-name = \"shop\"\n"));
    assert_eq!(config("--cluster-name=").cluster_name, None);
    for name in ["f\u{fc}r", &"x".repeat(65)] {
        let error = refusal(&format!("--cluster-name {name}"));
        assert!(error.starts_with("--cluster-name: "), "{error}");
    }
}

#[test]
fn the_help_lists_the_other_flags_after_those_of_the_log() {
    let help = Flags::command().render_help().to_string();
    let flags = ["--log-format <", "--config <", "--print-config", "--token-alternate <"];
    assert!(flags.map(|flag| help.find(flag).unwrap()).is_sorted(), "{help}");
}

/// Each flag has its row in the guide, and each row its flag.
#[test]
fn the_guide_has_every_flag() {
    let page = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/applications/rest.md");
    let page = std::fs::read_to_string(page).unwrap();
    let words =
        [setting_names::<Settings>(), vec!["config".into(), "print-config".into()]].concat();
    for name in &words {
        assert!(page.contains(&format!("| `--{name}` |")), "no row for --{name}");
    }
    for row in page.lines().filter_map(|line| line.strip_prefix("| `--")) {
        let name = row.split('`').next().unwrap_or_default().to_owned();
        assert!(words.contains(&name), "--{name} is documented but does not exist");
    }
}
