//! `--cache` among the other flags.

use super::*;

#[test]
fn a_cache_has_one_replica_and_evicts_unless_told_otherwise() {
    let file = TempFile::with_text("cache", &printed("--create --cache"));
    for (flags, is_cache, policy) in [
        ("--cache --members-dir d", true, Policy::AllLru),
        (&format!("--config {}", file.0.display()), true, Policy::AllLru),
        ("--cache --compatible-with 0.7.0", true, Policy::AllLru),
        ("--cache --evict volatile-ttl", true, Policy::VolatileTtl),
        ("--replicas 1", false, Policy::Refuse),
    ] {
        let config = load(&format!("--create {flags}")).unwrap();
        assert_eq!((config.given.is_cache(), config.replicas, config.evict), (is_cache, 1, policy));
    }
}

#[test]
fn a_cache_refuses_disks_and_replicas() {
    for (flag, value) in [("data-dir", "d"), ("sync", "always"), ("replicas", "3")] {
        let error = load(&format!("--create --cache --{flag} {value}")).unwrap_err();
        assert!(error.to_string().starts_with(&format!("--cache excludes --{flag},")), "{error}");
        assert_eq!(error.exit_code(), 2);
    }
}
