//! The table of settings against the constants of other crates.

use piccolo_admin_api::settings::row;
use piccolo_core::shard::{
    DEADLINE, DEFAULT_SCRUB_BYTES_PER_SECOND, DEFAULT_SENTINEL_NAME, LEADER_WAIT_MAX, ScriptTime,
};
use piccolo_schema::locator::KeyGroups;

use super::*;

#[test]
fn the_defaults_of_the_table_are_those_of_the_libraries() {
    fn is_default<T: Default + PartialEq>(value: Option<T>) -> bool {
        value.is_some_and(|it| it == T::default())
    }
    let (it, config) = (GivenSettings::default().with_defaults(), config("--create"));
    assert_eq!((config.leader_wait, config.script_time_max), (DEADLINE, ScriptTime::default().max));
    assert_eq!(it.scrub_bytes_per_second, Some(DEFAULT_SCRUB_BYTES_PER_SECOND));
    assert_eq!(it.sentinel_names.unwrap(), [DEFAULT_SENTINEL_NAME]);
    assert_eq!(it.key_groups, Some(KeyGroups::for_job_queues()));
    assert!(is_default(it.sync) && is_default(it.log_format) && is_default(it.tls_mode));
    assert!(is_default(it.tls_auth_clients) && is_default(it.tls_auth_clients_user));
    assert!(is_default(it.atomicity) && is_default(it.pipeline_order));
    assert!(is_default(it.leader_placement) && is_default(it.local_reads));
}

#[test]
fn the_limits_of_the_table_are_those_of_the_libraries() {
    let max = |name| *row(name).unwrap().range.as_ref().unwrap().0.end();
    assert_eq!(max("shards"), u64::from(ServeConfig::SHARDS_MAX));
    assert_eq!(Duration::from_millis(max("leader-wait")), LEADER_WAIT_MAX);
}
