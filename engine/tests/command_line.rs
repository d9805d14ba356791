//! Tests of the command line of the `piccolo` program.
#![expect(clippy::unwrap_used, reason = "a panic fails the test")]

use std::net::TcpListener;
use std::process::{Command, Output};

fn piccolo(arguments: &str, environment: &[(&str, &str)]) -> Output {
    let mut command = Command::new(env!("CARGO_BIN_EXE_piccolo"));
    for (variable, _) in std::env::vars_os() {
        if variable.to_string_lossy().starts_with("PICCOLO_") {
            command.env_remove(variable);
        }
    }
    let environment = environment.iter().copied();
    command.args(arguments.split_whitespace()).envs(environment).output().unwrap()
}

/// Asserts exit code 2 and a single line on stderr as the only output. Returns that message.
fn usage_error(arguments: &str, environment: &[(&str, &str)]) -> String {
    let output = piccolo(arguments, environment);
    let text = String::from_utf8(output.stderr).unwrap();
    assert_eq!(output.status.code(), Some(2), "{arguments}: {text}");
    assert!(output.stdout.is_empty(), "{arguments}");
    assert_eq!(text.matches('\n').count(), 1, "one line: {text}");
    text.strip_prefix("piccolo: ").unwrap().trim_end().to_owned()
}

fn printed_config(arguments: &str, environment: &[(&str, &str)]) -> String {
    let output = piccolo(&format!("serve --print-config {arguments}"), environment);
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}

#[test]
fn compatibility_with_an_older_release_is_refused_with_the_upgrade_step() {
    for release in ["0.4.0", "0.5.0", "0.6.0"] {
        let flag = usage_error(&format!("serve --create --compatible-with {release}"), &[]);
        let variable = usage_error("serve --create", &[("PICCOLO_COMPATIBLE_WITH", release)]);
        for message in [flag, variable] {
            assert!(message.contains("finish the upgrade to 0.7.0"), "{message}");
        }
    }
}

#[test]
fn a_usage_error_exits_with_one_line_and_code_2() {
    assert!(usage_error("serve", &[]).starts_with("use --create"));
    assert!(
        usage_error("serve --join 127.0.0.1:1 --data-dir ~/x", &[]).starts_with("--data-dir: ")
    );
    assert!(usage_error("serve --create --replicas 6", &[]).contains("give 1 to 5 replicas"));
    assert!(usage_error("serve --create --shards x", &[]).starts_with("invalid value 'x'"));
    assert_eq!(
        usage_error("serve --clent x", &[]),
        "unexpected argument '--clent' found; a similar argument exists: '--client' (see `piccolo \
         serve --help`)"
    );
    assert!(
        usage_error("serve --create", &[("PICCOLO_WEIGHT", "0")]).starts_with("--weight 0: give")
    );
    assert!(usage_error("serve", &[("PICCOLO_CREATE", "perhaps")]).contains("--create"));
    assert!(
        usage_error("serve --config /nonexistent", &[]).starts_with("cannot read /nonexistent: ")
    );
    assert!(usage_error("locate", &[]).contains("<KEY>"));
    assert!(usage_error("dev --nodes 33", &[]).contains("1..=32"));
    assert!(
        usage_error("dev --base-port 65535", &[]).starts_with("--base-port 65535: 3 nodes need")
    );
}

#[test]
fn a_usage_error_points_to_help() {
    for (line, help) in [
        ("serve --shards x", "piccolo serve --help"),
        ("dev --nodes 33", "piccolo dev --help"),
        ("locate", "piccolo locate --help"),
        ("members -o xml", "piccolo members --help"),
        ("bogus", "piccolo --help"),
        ("--bogus serve", "piccolo --help"),
    ] {
        let text = usage_error(line, &[]);
        assert!(text.ends_with(&format!(" (see `{help}`)")), "{text}");
    }
}

#[test]
fn an_invalid_admin_address_is_refused_before_any_request() {
    for command in ["members", "ring", "locate k", "leave"] {
        for address in ["", "nowhere", ":7381", "localhost:0", "ftp://127.0.0.1:7381"] {
            let text = usage_error(&format!("{command} --admin={address}"), &[]);
            assert!(text.contains("'--admin <ADDR>'"), "{text}");
        }
    }
    assert!(usage_error("members", &[("PICCOLO_ADMIN", "nowhere")]).contains("write HOST:PORT"));
    assert!(usage_error("members --admin", &[]).contains("'--admin <ADDR>'"));
}

#[test]
fn a_key_in_place_of_its_path_is_never_printed() {
    let key = [("PICCOLO_TLS_KEY", "-----BEGIN PRIVATE KEY-----secret")];
    let text = usage_error("serve --create --tls-cert=c --print-config", &key);
    assert!(text.contains("give the path") && !text.contains("secret"), "{text}");
}

#[test]
fn the_environment_overrides_the_file_and_flags_override_both() {
    let file = std::env::temp_dir().join(format!("piccolo-line-{}.toml", std::process::id()));
    std::fs::write(&file, "create = true\nweight = 2\nshards = 2\ndrain = 2\n").unwrap();
    let environment = [
        ("PICCOLO_CONFIG", file.to_str().unwrap()),
        ("PICCOLO_WEIGHT", "3"),
        ("PICCOLO_SHARDS", "3"),
    ];
    let text = printed_config("--shards 4", &environment);
    std::fs::remove_file(&file).unwrap();
    for line in ["create = true", "drain = 2", "weight = 3", "shards = 4"] {
        assert!(text.lines().any(|printed_line| printed_line == line), "{line} in {text}");
    }
}

#[test]
fn serve_help_lists_flags_in_short_groups() {
    let help = String::from_utf8(piccolo("serve --help", &[]).stdout).unwrap();
    let lines: Vec<&str> = help.lines().collect();
    let flags = |group: &[&str]| group.concat().matches("[env: ").count();
    let mut groups = lines.split(|line| line.starts_with(char::is_uppercase));
    assert!(flags(&lines) > 30 && groups.all(|group| flags(group) <= 10), "{help}");
}

#[test]
fn printing_the_settings_names_a_misspelt_variable() {
    let output = piccolo("serve --create --print-config", &[("PICCOLO_SHARD", "2")]);
    assert!(output.status.success());
    assert!(String::from_utf8(output.stderr).unwrap().contains("PICCOLO_SHARD: misspelled?"));
}

#[test]
fn without_a_subcommand_the_subcommands_are_listed() {
    let output = piccolo("", &[]);
    let text = String::from_utf8(output.stderr).unwrap();
    assert_eq!(output.status.code(), Some(2));
    for command in ["serve", "dev", "members", "ring", "locate", "leave"] {
        assert!(text.contains(&format!("\n  {command} ")), "{command} in {text}");
    }
    assert!(piccolo("--help", &[]).status.success());
    assert_eq!(piccolo("--version", &[]).stdout.get(..8), Some(&b"piccolo "[..]));
}

#[test]
fn dev_names_the_port_that_is_taken() {
    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = taken.local_addr().unwrap();
    let base_port = address.port() - 2;
    // The two preceding ports may be in use too; then the error names one of them.
    let text = usage_error(&format!("dev --nodes 1 --base-port {base_port}"), &[]);
    assert!(text.starts_with("address in use: 127.0.0.1:"), "{text}");
    assert!(text.ends_with(" (another Redis or Piccolo? use --base-port)"), "{text}");
}

#[test]
fn an_unreachable_admin_port_exits_with_code_1() {
    let unused_address = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
    for command in ["members", "ring", "locate k", "leave"] {
        let output = piccolo(&format!("{command} --admin {unused_address}"), &[]);
        let text = String::from_utf8(output.stderr).unwrap();
        assert_eq!(output.status.code(), Some(1), "{command}: {text}");
        assert!(text.contains("connection refused (is it running? use --admin ADDR)"), "{text}");
    }
}

#[test]
fn printing_the_settings_refuses_missing_and_malformed_files() {
    for flag in ["--aclfile", "--tls-cert", "--cluster-key", "--admin-token"] {
        for file in ["/nonexistent", "Cargo.toml"] {
            let text = usage_error(&format!("serve --create --print-config {flag} {file}"), &[]);
            assert!(text.contains(file), "{text}");
        }
    }
}

#[test]
fn a_password_with_a_newline_gets_a_warning() {
    for (password, warns) in [("hush\n", true), ("hush", false)] {
        let output = piccolo("serve --create --print-config", &[("PICCOLO_REQUIREPASS", password)]);
        let log = String::from_utf8(output.stderr).unwrap();
        assert!(output.status.success() && !log.contains("hush"), "{log}");
        assert_eq!(log.contains("--requirepass-file"), warns, "{log}");
    }
}

#[test]
fn the_short_help_of_serve_fits_one_screen_and_points_to_the_long_one() {
    let help = |flag| String::from_utf8(piccolo(&format!("serve {flag}"), &[]).stdout).unwrap();
    let (short, long) = (help("-h"), help("--help"));
    assert!(short.lines().count() < 24 && short.lines().all(|line| line.len() <= 80), "{short}");
    assert!(short.contains("--create") && short.contains("`piccolo serve --help`"), "{short}");
    for row in piccolo_admin_api::settings::rows().filter(|row| !row.heading.is_empty()) {
        assert!(long.contains(&format!("  --{}", row.name)), "{}", row.name);
    }
}
