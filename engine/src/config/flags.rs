//! The flags of `piccolo serve`. Each flag is also a key of the configuration file and an
//! environment variable: `--max-memory`, `max-memory`, `PICCOLO_MAX_MEMORY`.

use std::fmt::{self, Write};
use std::path::PathBuf;
use std::str::FromStr;

use clap::{Arg, Args};
use piccolo_admin_api::settings::rows;

use super::GivenSettings;

const AFTER_LONG_HELP: &str = "Each setting is also a key of the file of --config. Those that \
    `piccolo config get` lists can be changed for a running cluster with `piccolo config set`.";

/// The flags of `piccolo serve`, from its command line and its environment.
#[derive(Args, Debug)]
#[command(mut_args = only_in_long_help, after_help = common_flags())]
#[command(after_long_help = AFTER_LONG_HELP)]
pub(crate) struct ServeArguments {
    #[command(flatten)]
    pub(crate) given: GivenSettings,
    /// Read more settings from this TOML file; environment variables and flags override it
    #[arg(long, env = "PICCOLO_CONFIG", value_name = "FILE")]
    pub(crate) config: Option<PathBuf>,
    /// Check the settings and the files that they name, print them as TOML, and exit
    #[arg(long)]
    pub(crate) print_config: bool,
}

/// CPU pinning of the shards' threads.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) enum Pin {
    /// Each shard is pinned to its own core while the cores are uncontended.
    #[default]
    Auto,
    /// No pinning: the OS schedules the threads.
    Off,
    /// Shard `n` on the `n`th core of this list.
    Cores(Vec<usize>),
}

impl FromStr for Pin {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match text {
            "auto" => Ok(Self::Auto),
            "off" => Ok(Self::Off),
            list => list
                .split(',')
                .map(|core| core.trim().parse().ok())
                .collect::<Option<Vec<usize>>>()
                .map(Self::Cores)
                .ok_or("write auto, off, or core numbers such as 0,2,4"),
        }
    }
}

impl fmt::Display for Pin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Auto => f.write_str("auto"),
            Self::Off => f.write_str("off"),
            Self::Cores(cores) => {
                for (index, core) in cores.iter().enumerate() {
                    write!(f, "{}{core}", if index == 0 { "" } else { "," })?;
                }
                Ok(())
            }
        }
    }
}

/// Man pages describe such a flag only if it has a long help.
fn only_in_long_help(flag: Arg) -> Arg {
    let help = flag.get_help().cloned().unwrap_or_default();
    flag.hide_short_help(true).long_help(help)
}

/// The list in `-h`. Clap's own would not fit a screen, because it names each variable.
fn common_flags() -> String {
    let mut text = "Common options:\n".to_owned();
    for (row, summary) in rows().filter_map(|row| Some((row, row.summary?))) {
        let flag = format!("--{} <{}>", row.name, row.value_name);
        writeln!(text, "  {:26}{summary}", flag.trim_end_matches(" <>")).unwrap_or_default();
    }
    text + "  --config <FILE>           Read more settings from this TOML file\n\n\
            `piccolo serve --help` lists all flags and their environment variables."
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pins_come_back_as_written_and_the_rest_is_refused() {
        for text in ["auto", "off", "3", "0,2,4"] {
            assert_eq!(text.parse::<Pin>().unwrap().to_string(), text);
        }
        for text in ["", "on", "1,,2", "1;2", "-1"] {
            assert!(text.parse::<Pin>().is_err(), "{text}");
        }
    }
}
