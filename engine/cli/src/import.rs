//! `piccolo import`: copies the keys of an RDB file, or of a running Redis, into a cluster.
//!
//! The layers, each of which uses only those below it:
//!
//! * `mode` chooses between one copy, `follow` (for Redis), `follow_piccolo` and `verify`. The last
//!   three connect both `sides`. `startup` is one copy into a node of this process.
//! * A `source` reads keys, and `target_cluster` writes them. Neither uses the other.
//! * `keys` is the stream between them.
//! * `error` and the crate's module `transfer` serve all layers.

mod error;
mod follow;
mod follow_piccolo;
mod keys;
mod mode;
mod sides;
mod signals;
mod source;
pub mod startup;
mod target_cluster;
mod tls;
mod verify;

use std::ffi::OsString;
use std::io::Write;
use std::time::Duration;

use clap::Args;

pub use self::error::FollowError;
use self::mode::ModeFlags;
pub use self::mode::run;
use self::source::file::RdbFile;
use self::source::server::SourceDeployment;
use self::target_cluster::{ExistingKeys, Target};
use self::tls::ImportTlsFlags;
pub use crate::transfer::error::ImportError;
use crate::transfer::remote::address::Address;
pub use crate::transfer::remote::socket::RespSocket;

/// The flags of `piccolo import`. Clap does not validate the addresses, since its error would
/// repeat their passwords.
#[derive(Args, Debug, Clone)]
#[command(mut_args = mode::make_source_optional)]
pub struct ImportFlags {
    /// The file or server to import from.
    #[arg(
        env = "PICCOLO_IMPORT_SOURCE",
        hide_env_values = true,
        help = "An RDB file, - for standard input, or redis[s]://[[USER]:PASSWORD@]HOST[:PORT][/DB]"
    )]
    pub source: OsString,
    /// Client address of any node: HOST:PORT, or redis://USER:PASSWORD@HOST:PORT/DB; rediss:// for
    /// TLS
    #[arg(
        long,
        env = "PICCOLO_IMPORT_TO",
        hide_env_values = true,
        value_name = "ADDR",
        default_value = "127.0.0.1:7379"
    )]
    pub to: String,
    /// Import only this source database, into the database of --to
    /// [default: all, keeping their numbers]
    #[arg(long, value_name = "NUMBER")]
    pub database: Option<u64>,
    /// Overwrite the keys and function libraries that the target already has
    #[arg(long)]
    pub replace: bool,
    /// Keep the keys and function libraries that the target already has, and exit with 0
    #[arg(long, conflicts_with = "replace")]
    pub keep_existing: bool,
    /// Exit with 0 even if keys cannot be imported
    #[arg(long)]
    pub partial: bool,
    /// Exit with 0 even if the source is written to during the import, or is a replica that has
    /// lost its master
    #[arg(long)]
    pub allow_stale: bool,
    /// How long to retry a server that is loading, full or failing over
    #[arg(long, value_name = "SECONDS", default_value_t = 60)]
    pub wait: u32,
    /// Unexpected arguments after the source, such as a target without `--to`.
    #[arg(hide = true)]
    pub surplus: Vec<OsString>,
    #[command(flatten, next_help_heading = "Live migration")]
    mode: ModeFlags,
    #[command(flatten, next_help_heading = "TLS")]
    tls: ImportTlsFlags,
}

/// Copies the keys, with progress on standard error and a summary on `out`. Fails if some are
/// skipped, stale or already in the target, and `flags` do not allow that.
fn copy_once(flags: &ImportFlags, out: &mut dyn Write) -> Result<(), ImportError> {
    let timeout = Duration::from_secs(flags.wait.into());
    let (from, to) = parse_addresses(flags)?;
    let database = from.as_ref().map_or(flags.database, |from| from.database);
    let existing = if flags.replace { ExistingKeys::Replace } else { ExistingKeys::Keep };
    let summary = if let Some(from) = from {
        let server = SourceDeployment::open(from, timeout)?;
        Target::open(to, database, existing, timeout)?.run_import(|target| {
            server.check_differs_from(&target.info_at_start)?;
            server.import_into(target, flags.allow_stale)
        })?
    } else {
        let file = RdbFile::open(flags.source.as_ref())?;
        Target::open(to, database, existing, timeout)?
            .run_import(|target| file.import_into(target))?
    };
    // Ignore output errors: the keys are imported either way, and the exit code is about them.
    write!(out, "{summary}").unwrap_or_default();
    let (keys, libraries) = (summary.existing_key_count(), summary.existing_libraries.len());
    if keys + libraries > 0 && !flags.keep_existing {
        return Err(ImportError::Existing { keys, libraries });
    }
    match summary.missed(database.is_some()) {
        keys @ 1.. if !flags.partial => Err(ImportError::LeftOut(keys)),
        _ if summary.has_unreadable_libraries && !flags.partial => {
            let why = "its function libraries cannot be read: allow +function|list (--partial \
                       skips them)";
            Err(ImportError::Refused("the source".into(), why.into()))
        }
        _ if summary.skipped_library_count > 0 && !flags.partial => {
            let why = "not all function libraries were loaded (--partial accepts that)";
            Err(ImportError::Refused("the target".into(), why.into()))
        }
        _ => Ok(()),
    }
}

/// The source, unless it is a file, and the target. Each is one server.
fn parse_addresses(flags: &ImportFlags) -> Result<(Option<Address>, Address), ImportError> {
    let (from, to) = parse_address_lists(flags)?;
    from.iter().chain([&to]).try_for_each(Address::check_is_one_node)?;
    Ok((from, to))
}

fn parse_address_lists(flags: &ImportFlags) -> Result<(Option<Address>, Address), ImportError> {
    if !flags.surplus.is_empty() {
        return Err(ImportError::Usage("give one source, and name the target with --to"));
    }
    let mut to = Address::parse_target(&flags.to)?;
    let mut from = Address::parse_source(&flags.source, flags.database)?;
    flags.tls.apply(from.as_mut(), &mut to)?;
    Ok((from, to))
}
