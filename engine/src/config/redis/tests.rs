use std::collections::BTreeSet;
use std::path::Path;

use piccolo_admin_api::settings::row;
use piccolo_core::directives::{Effect, TABLE};
use piccolo_wal::SyncPolicy;
use proptest::prelude::*;

use super::*;

fn translated(text: &str) -> Result<Translation, Refusal> {
    translate(&syntax::parse_file("r.conf", text.as_bytes())?, Path::new("/d"), 4)
}

fn options(words: &[&str]) -> Vec<Directive> {
    let words: Vec<String> = words.iter().map(ToString::to_string).collect();
    syntax::parse_arguments(&words).unwrap().options
}

fn shown(directives: &[Directive]) -> String {
    let all: Vec<_> = directives.iter().map(|it| format!("{}{:?}", it.name, it.values)).collect();
    all.join(" ").replace('"', "'")
}

#[test]
fn a_file_means_the_same_however_it_is_saved() {
    let text = "PORT\t1 \n\n  # it's\nrequirepass \"\u{e9} #\\x41\"\ndir 'a\\b'";
    let windows = format!("\u{feff}{}\r\n", text.replace('\n', "\r\n"));
    for bytes in [
        text.into(),
        text.replace('\n', "\r").into(),
        [b"# caf\xe9\n", windows.as_bytes(), b"\x1a"].concat(),
        windows.encode_utf16().flat_map(u16::to_le_bytes).collect(),
        windows.encode_utf16().flat_map(u16::to_be_bytes).collect(),
        text.encode_utf16().flat_map(u16::to_le_bytes).collect(),
    ] {
        let directives = syntax::parse_file("r.conf", &bytes).unwrap();
        assert_eq!(shown(&directives), "port['1'] requirepass['\u{e9} #A'] dir['a\\\\b']");
    }
}

#[test]
fn arguments_are_grouped_as_in_redis() {
    for (words, expected) in [
        (&["r.conf", "--save", "60", "1", "--port", "1", "-"][..], "save['60', '1'] port['1']"),
        (&["--save", "--port 1", "--SAVE"], "save[''] port['1'] save['']"),
        (&["--requirepass", "--a b", "--bind", "-::1"], "requirepass['--a b'] bind['-::1']"),
        (&["-", "--save ''", "--requirepass", ""], "save[''] requirepass['']"),
    ] {
        assert_eq!(shown(&options(words)), expected);
    }
}

#[test]
fn an_option_without_a_value_does_not_hide_the_password() {
    for words in [
        &["--requirepass"][..],
        &["--requirepass", "--port", "1"],
        &["--hz", "--requirepass", "secret", "--hz", "1"],
        &["--oom-score-adj-values", "--requirepass secret"],
        &["--oom-score-adj-values 0 1 2 --requirepass secret"],
    ] {
        let Refusal(message) = translate(&options(words), Path::new("/"), 1).unwrap_err();
        assert!(message.contains("give a value") && !message.contains("secret"), "{message}");
    }
}

#[test]
fn the_table_has_each_directive_once_and_names_real_flags() {
    let mut seen = BTreeSet::new();
    for directive in TABLE {
        assert_eq!(directive.names().find(|name| !seen.insert(*name)), None);
        if let Effect::Setting(flag) | Effect::Combined(Some(flag)) = directive.effect {
            assert!(row(flag).is_some(), "{flag}");
        }
    }
}

#[test]
fn directives_become_flags() {
    let tls = "bind ::1\ntls-port 2\ntls-cert-file c\ntls-ca-cert-file /a";
    for (text, line) in [
        ("", r#"listen = ["0.0.0.0:6379", "-[::]:6379"]"#),
        ("", r#"protected-mode = "yes""#),
        ("bind '-::1 localhost'\nport 1\nport 2", r#"client = "127.0.0.1:2""#),
        ("port 0\nunixsocket s", r#"listen = ["none"]"#),
        (tls, r#"listen = ["[::1]:2", "clear:[::1]:6379"]"#),
        (tls, r#"tls-auth-clients = "yes""#),
        (tls, r#"tls-cert = "/d/c""#),
        ("maxmemory-policy ALLKEYS-lru", r#"evict = "allkeys-lru""#),
        ("io-threads 8", "shards = 4"),
        ("slaveof a 1\nreplicaof NO ONE", "shards = 1"),
        ("piccolo-single-slot-databases none", r#"single-slot-databases = "none""#),
    ] {
        let toml = translated(text).unwrap().given.to_toml();
        assert!(toml.lines().any(|it| it == line), "{text} lacks {line}:\n{toml}");
    }
}

#[test]
fn sizes_have_redis_units() {
    let bytes = |text| translated(text).unwrap().given.max_memory.unwrap().0;
    assert_eq!([bytes("maxmemory 1g"), bytes("maxmemory 1GB")], [1_000_000_000, 1 << 30]);
}

#[test]
fn an_fsync_policy_that_does_not_apply_gets_a_warning() {
    let count = |text| translated(text).unwrap().notes.warnings.len();
    assert_eq!(count("appendfsync always"), count("appendfsync always\nappendonly yes") + 1);
}

#[test]
fn keys_are_on_disk_whenever_redis_would_save_them() {
    for (text, is_on_disk, sync) in [
        ("", true, None),
        ("save 60 1\nsave ''\nappendfsync always", false, None),
        ("save ''\nsave '60 1'", true, None),
        ("save ''\nshutdown-on-sigterm now SAVE", true, None),
        ("save ''\nappendonly YES\nappendfsync always", true, Some(SyncPolicy::Always)),
    ] {
        let given = translated(text).unwrap().given;
        assert_eq!((given.data_dir.is_some(), given.sync), (is_on_disk, sync), "{text}");
    }
}

#[test]
fn what_is_not_applied_is_named() {
    let notes = translated("hz 1\ntls-key-file k\nenable-debug-command yes").unwrap().notes;
    assert_eq!(Vec::from_iter(notes.irrelevant), ["hz", "tls-key-file"]);
    assert_eq!(notes.warnings, ["r.conf line 3: enable-debug-command: there is no DEBUG command"]);
}

#[test]
fn a_password_that_the_default_user_overrides_gets_a_warning() {
    for (user, count) in [("default on nopass", 1), ("default on requirepass", 0), ("a on", 0)] {
        let notes = translated(&format!("requirepass p\nuser {user}")).unwrap().notes;
        assert_eq!(notes.warnings.len(), count, "{user}");
    }
}

#[test]
fn a_password_beside_an_acl_file_gets_a_warning() {
    let notes = translated("requirepass p\naclfile a").unwrap().notes;
    assert!(notes.warnings[0].contains("requirepass: has no effect if aclfile"), "{notes:?}");
}

#[test]
fn a_refusal_has_the_line_and_advice_but_no_secret() {
    for (text, advice) in [
        ("replicaof a 1", "--join"),
        ("loadmodule /json/redisearch.so secret\nloadmodule rejson.so", "redisearch.so"),
        ("bf-error-rate 1", "below 1"),
        ("min-slaves-to-write 1", "three nodes"),
        ("requirepass secret # mine", "its own line"),
        ("requirepass \"secret", "quotes"),
        ("requirepass=secret", "plain space"),
        ("requirepas secret", "unknown directive"),
        ("rename-command CONFIGG secret", "no such command"),
        ("rename-command KEYS get", "choose another"),
        ("user a\naclfile a", "with aclfile"),
        ("user a on '>secret nopass'", "one word"),
        ("user a secret", "Syntax error"),
        ("tls-key-file-pass secret\ntls-port 1", "openssl"),
        ("tls-protocols TLSv1.1\ntls-port 1", "TLSv1.2"),
        ("tls-port 1\ntls-cert-file c", "tls-ca-cert-file"),
        ("port 0", "unixsocket"),
        ("save 60", "pairs"),
        ("maxmemory 100", "give"),
        ("databases 0", "between"),
        ("shards 2", "piccolo-shards"),
        ("piccolo-join a:1", "piccolo serve"),
    ] {
        let Refusal(message) = translated(&format!("#\n{text}")).unwrap_err();
        assert!(message.starts_with("r.conf line 2: ") && message.contains(advice), "{message}");
        assert!(!message.contains("secret"), "{message}");
    }
}

proptest! {
    #[test]
    fn any_quoted_value_is_read_back(value in ".*") {
        let text = format!("requirepass {}", syntax::quoted(&value));
        let directives = syntax::parse_file("r.conf", text.as_bytes()).unwrap();
        prop_assert_eq!(directives[0].value(), Ok(value.as_str()));
    }
}
