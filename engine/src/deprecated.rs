//! Aliases for the public items of releases 0.1.0 and 0.2.0 that have been renamed or moved.
//!
//! Each module below is re-exported by the module of the same path, so that old imports resolve.
//! The aliases of methods are in the crate that defines their type.

pub(crate) mod commands;
pub(crate) mod settings;

use crate::config::Config;

#[allow(deprecated, reason = "`store::record` is deprecated in its own crate too")]
pub(crate) mod root {
    piccolo_schema::aliases! {
        mod long = piccolo_schema::long_value {
            type Long = LongValue;
            type Stored = StoredValue;
        }

        mod support = piccolo_core::lease_grants {
            const SUPPORT: std::time::Duration = LEASE_GRANT;
            type Bond = PeerLease;
            type Bonds = PeerLeases;
            type BondsAt<'a> = PeerLeasesAt<'a>;
        }

        mod allocator = piccolo_store::allocator {
            fn give_back() = release_free_memory;
        }

        mod command = piccolo_command {
            mod native = piccolo_command::native {
                #[deprecated = "use `piccolo_command::native::operations`"]
                #[doc(hidden)]
                pub const NAMES: [(&str, &str); 6] = [
                    ("get", "n.get"),
                    ("set", "n.set"),
                    ("delete", "n.delete"),
                    ("increment", "n.incr"),
                    ("append", "n.append"),
                    ("expire", "n.expire"),
                ];
            }

            fn is_told_by_name(command: &Command) -> bool = is_resolved_by_name;
            fn with_key(
                command: &'static Command,
                args: &piccolo_resp::Args<'_>,
            ) -> Result<&'static Command, ResolveError> = check_key_length;
            use self::ScriptGivenBy as Given;
            use self::ScriptCommand as TextCommand;
            use self::ResolveError as Refuse;

            mod registry = piccolo_command::lookup {
                fn is_told_by_name(command: &piccolo_command::Command) -> bool =
                    is_resolved_by_name;
                fn with_key(
                    command: &'static piccolo_command::Command,
                    args: &piccolo_resp::Args<'_>,
                ) -> Result<&'static piccolo_command::Command, piccolo_command::ResolveError> =
                    check_key_length;
            }

            mod spec = piccolo_command::spec {
                use self::ScriptGivenBy as Given;
                use self::ScriptCommand as TextCommand;
                use self::ResolveError as Refuse;
            }
        }

        mod disk = piccolo_wal {
            type Lot = ReplayBatch;
            type DiskNews = DiskStatus;
            type Opening<D> = WalLoader<D>;
        }

        mod keyspace = piccolo_store::keyspace {}
        mod lender = piccolo_schema::lender {}

        mod node = piccolo_core::node {
            type Moved = MigrationTotals;
            type ToMove = PendingMigrations;
            use self::Persistence as Keeps;
        }

        mod rdb = piccolo_rdb {}

        mod resp = piccolo_resp {
            type Piece = ValueChunk;

            mod opening = piccolo_resp::prefix {
                type Opening<T> = CommandPrefix<T>;
            }

            mod reply = piccolo_resp::reply {
                type Piece = ValueChunk;
                fn whole(bytes: &[u8], chunks: &[ValueChunk]) -> Vec<u8> = concatenated;
            }
        }

        mod shard = piccolo_core::shard {
            type Shared = SharedCounters;
            use self::ListenerKind as Door;
            type Newcomer = NewClient;
            type Roll = PollMembers;
            use self::PollMode as Calls;
            type Wish = TargetPlacement;
            type Doors = ListenerSettings;
            type MoveBudget = MigrationBudget;
            type StreamKey = ConnectionId;

            #[doc(hidden)]
            pub use piccolo_command::number::{NATIVE_SCAN, NATIVE_TOPOLOGY, OTHER};
        }

        mod store = piccolo_store {
            type Mover = Defragmenter;
            type Hand = ClockHand;
            const HELD_BYTES_MIN: usize = LONG_VALUE_BYTES_MIN;

            mod collection = piccolo_store::collection {
                use self::CollectionError as Unfit;
            }

            mod record = piccolo_store::record {
                fn parting(records: &[u8], bytes_max: usize) -> Option<usize> = split_offset;
            }
        }
    }
}

pub(crate) mod admin {
    piccolo_schema::aliases! {
        type Door = crate::admin::AdminSocket;
        mod health = piccolo_admin_api::health {}

        mod status = piccolo_admin_api::status {
            type Founding = BootstrapStatus;
        }

        mod verdict = piccolo_admin_api::verdict {}
    }
}

pub(crate) mod admin_reply {
    piccolo_schema::aliases! {
        fn last_words(status: hyper::StatusCode, detail: &str) -> Vec<u8> =
            crate::admin::reply::encode_problem;
    }
}

pub(crate) mod admin_recovery {
    #[deprecated = "moved to `piccolo_admin_api::recovery`"]
    #[doc(hidden)]
    pub type RecoveryReply = piccolo_admin_api::recovery::RecoveryReply;
}

pub(crate) mod admin_routes {
    #[deprecated = "moved to `piccolo_admin_api::ring`"]
    #[doc(hidden)]
    pub type LocateReply = piccolo_admin_api::ring::LocateReply;

    #[deprecated = "moved to `piccolo_admin_api::ring`"]
    #[doc(hidden)]
    pub type RingReply = piccolo_admin_api::ring::RingReply;
}

pub(crate) mod cli {
    pub use super::commands::{Cli, Command};

    /// `piccolo config`.
    pub mod config {
        pub use crate::deprecated::commands::run_config as run;
    }

    /// `piccolo export`.
    pub mod export {
        pub use crate::deprecated::commands::run_export as run;
    }

    piccolo_schema::aliases! {
        mod http = piccolo_cli::http {
            const PATIENCE: std::time::Duration = REQUEST_TIMEOUT;
        }

        mod terminal = piccolo_cli::terminal {
            fn is_capable() -> bool = supports_ansi;
            fn is_coloured() -> bool = is_colored;
        }
    }

    #[deprecated = "renamed to `piccolo_cli::QueryFlags`"]
    #[doc(hidden)]
    pub type AskFlags = piccolo_cli::QueryFlags;

    #[deprecated = "moved to `piccolo_cli`"]
    #[doc(hidden)]
    pub use piccolo_cli::{
        CliError, Output, error, import, leave, locate, members, moves, nodes, recover, remove,
        ring, status, top,
    };
}

impl Config {
    piccolo_schema::aliases! {
        fn may_be_called(&self, stored_name: &str) -> bool = Self::can_adopt_name;
    }
}
