//! Detection of environment variables that have the settings' prefix but match no setting.

use clap::{Args, Command};

/// Logs a warning about environment variables that begin with `prefix` and match no flag. They are
/// not an error, because container runtimes add variables of their own.
pub fn warn_of_misspelt<Flags: Args>(prefix: &str) {
    let names = std::env::vars_os()
        .filter(|(_, value)| !value.is_empty())
        .filter_map(|(name, _)| name.into_string().ok());
    let misspelt = misspelt::<Flags>(prefix, names);
    if !misspelt.is_empty() {
        tracing::warn!("unknown environment variable {}: misspelled?", misspelt.join(", "));
    }
}

/// The `names` that begin with `prefix` and match none of the flags.
pub fn misspelt<Flags: Args>(prefix: &str, names: impl Iterator<Item = String>) -> Vec<String> {
    let command = Flags::augment_args(Command::new("flags"));
    let known =
        |name: &str| command.get_arguments().any(|flag| flag.get_env() == Some(name.as_ref()));
    names.filter(|name| name.starts_with(prefix) && !known(name)).collect()
}
