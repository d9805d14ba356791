//! The settings whose values are passwords. SLOWLOG, MONITOR, the audit log and the process list
//! all hide them.

/// Their names in CONFIG SET, in `redis.conf` and as flags, each with its number of values. Clients
/// may also send those that only Redis or Valkey has.
pub(crate) const SETTINGS: &[(&str, usize)] = &[
    ("masterauth", 1),
    ("primaryauth", 1),
    ("requirepass", 1),
    ("requirepass-alternate", 1),
    ("tls-client-key-file-pass", 1),
    ("tls-key-file-pass", 1),
];

/// Whether the value of the setting `name` is a password.
pub fn is_setting(name: &[u8]) -> bool {
    SETTINGS.iter().any(|(known, _)| name.eq_ignore_ascii_case(known.as_bytes()))
}
