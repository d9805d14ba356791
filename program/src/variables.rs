//! Environment variables that look like those of settings, and are none.

use clap::{Args, Command};

/// Names them in the log. It is no error: whoever starts containers puts names of its own there.
pub fn warn_of_misspelt<Flags: Args>(prefix: &str) {
    let names = std::env::vars_os().filter_map(|(name, _)| name.into_string().ok());
    let misspelt = misspelt::<Flags>(prefix, names);
    if !misspelt.is_empty() {
        log::warn!("no setting is called {}: misspelt?", misspelt.join(", "));
    }
}

/// Those of `names` that begin with `prefix`, and stand for none of the flags.
pub fn misspelt<Flags: Args>(prefix: &str, names: impl Iterator<Item = String>) -> Vec<String> {
    let command = Flags::augment_args(Command::new("flags"));
    let known =
        |name: &str| command.get_arguments().any(|flag| flag.get_env() == Some(name.as_ref()));
    names.filter(|name| name.starts_with(prefix) && !known(name)).collect()
}
