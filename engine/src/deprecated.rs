//! Aliases for the public items of releases 0.1.0 and 0.2.0 that have been renamed or moved.
//!
//! Each module below is re-exported by the module of the same path, so that old imports resolve.
//! The aliases of methods are in the crate that defines their type.
#![expect(unused_qualifications, reason = "each alias names its target in full")]

use crate::config::Config;

pub(crate) mod root {
    #[deprecated = "moved to `piccolo_schema::long_value`"]
    #[doc(hidden)]
    pub mod long {
        pub use piccolo_schema::long_value::*;

        #[deprecated = "renamed to `LongValue`"]
        #[doc(hidden)]
        pub type Long = LongValue;

        #[deprecated = "renamed to `StoredValue`"]
        #[doc(hidden)]
        pub type Stored = StoredValue;
    }

    #[deprecated = "moved to `piccolo_core::lease_grants`"]
    #[doc(hidden)]
    pub mod support {
        pub use piccolo_core::lease_grants::*;

        #[deprecated = "renamed to `LEASE_GRANT`"]
        #[doc(hidden)]
        pub const SUPPORT: std::time::Duration = LEASE_GRANT;

        #[deprecated = "renamed to `PeerLease`"]
        #[doc(hidden)]
        pub type Bond = PeerLease;

        #[deprecated = "renamed to `PeerLeases`"]
        #[doc(hidden)]
        pub type Bonds = PeerLeases;

        #[deprecated = "renamed to `PeerLeasesAt`"]
        #[doc(hidden)]
        pub type BondsAt<'a> = PeerLeasesAt<'a>;
    }

    #[deprecated = "moved to `piccolo_store::allocator`"]
    #[doc(hidden)]
    pub mod allocator {
        pub use piccolo_store::allocator::*;

        #[deprecated = "renamed to `release_free_memory`"]
        #[doc(hidden)]
        pub fn give_back() {
            piccolo_store::allocator::release_free_memory();
        }
    }

    #[deprecated = "moved to `piccolo_command`"]
    #[doc(hidden)]
    pub mod command {
        pub use piccolo_command::*;

        #[deprecated = "moved to `piccolo_command::native`"]
        #[doc(hidden)]
        pub mod native {
            pub use piccolo_command::native::*;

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

        #[deprecated = "renamed to `is_resolved_by_name`"]
        #[doc(hidden)]
        pub fn is_told_by_name(command: &piccolo_command::Command) -> bool {
            piccolo_command::is_resolved_by_name(command)
        }

        #[deprecated = "renamed to `check_key_length`"]
        #[doc(hidden)]
        pub fn with_key(
            command: &'static piccolo_command::Command,
            args: &piccolo_resp::Args<'_>,
        ) -> Result<&'static piccolo_command::Command, piccolo_command::ResolveError> {
            piccolo_command::check_key_length(command, args)
        }

        #[deprecated = "renamed to `ScriptGivenBy`"]
        #[doc(hidden)]
        pub use piccolo_command::ScriptGivenBy as Given;

        #[deprecated = "renamed to `ScriptCommand`"]
        #[doc(hidden)]
        pub use piccolo_command::ScriptCommand as TextCommand;

        #[deprecated = "renamed to `ResolveError`"]
        #[doc(hidden)]
        pub use piccolo_command::ResolveError as Refuse;

        #[deprecated = "moved to `piccolo_command::lookup`"]
        #[doc(hidden)]
        pub mod registry {
            pub use piccolo_command::lookup::*;

            #[deprecated = "renamed to `is_resolved_by_name`"]
            #[doc(hidden)]
            pub fn is_told_by_name(command: &piccolo_command::Command) -> bool {
                piccolo_command::lookup::is_resolved_by_name(command)
            }

            #[deprecated = "renamed to `check_key_length`"]
            #[doc(hidden)]
            pub fn with_key(
                command: &'static piccolo_command::Command,
                args: &piccolo_resp::Args<'_>,
            ) -> Result<&'static piccolo_command::Command, piccolo_command::ResolveError>
            {
                piccolo_command::lookup::check_key_length(command, args)
            }
        }

        #[deprecated = "moved to `piccolo_command::spec`"]
        #[doc(hidden)]
        pub mod spec {
            pub use piccolo_command::spec::*;

            #[deprecated = "renamed to `ScriptGivenBy`"]
            #[doc(hidden)]
            pub use piccolo_command::spec::ScriptGivenBy as Given;

            #[deprecated = "renamed to `ScriptCommand`"]
            #[doc(hidden)]
            pub use piccolo_command::spec::ScriptCommand as TextCommand;

            #[deprecated = "renamed to `ResolveError`"]
            #[doc(hidden)]
            pub use piccolo_command::spec::ResolveError as Refuse;
        }
    }

    #[deprecated = "moved to `piccolo_wal`"]
    #[doc(hidden)]
    pub mod disk {
        pub use piccolo_wal::*;

        #[deprecated = "renamed to `ReplayBatch`"]
        #[doc(hidden)]
        pub type Lot = piccolo_wal::ReplayBatch;

        #[deprecated = "renamed to `DiskStatus`"]
        #[doc(hidden)]
        pub type DiskNews = piccolo_wal::DiskStatus;

        #[deprecated = "renamed to `WalLoader`"]
        #[doc(hidden)]
        pub type Opening<D> = piccolo_wal::WalLoader<D>;
    }

    #[deprecated = "moved to `piccolo_store::keyspace`"]
    #[doc(hidden)]
    pub mod keyspace {
        pub use piccolo_store::keyspace::*;
    }

    #[deprecated = "moved to `piccolo_schema::lender`"]
    #[doc(hidden)]
    pub mod lender {
        pub use piccolo_schema::lender::*;
    }

    #[deprecated = "moved to `piccolo_core::node`"]
    #[doc(hidden)]
    pub mod node {
        pub use piccolo_core::node::*;

        #[deprecated = "renamed to `MigrationTotals`"]
        #[doc(hidden)]
        pub type Moved = piccolo_core::node::MigrationTotals;

        #[deprecated = "renamed to `PendingMigrations`"]
        #[doc(hidden)]
        pub type ToMove = piccolo_core::node::PendingMigrations;

        #[deprecated = "renamed to `Persistence`"]
        #[doc(hidden)]
        pub use piccolo_core::node::Persistence as Keeps;
    }

    #[deprecated = "moved to `piccolo_rdb`"]
    #[doc(hidden)]
    pub mod rdb {
        pub use piccolo_rdb::*;
    }

    #[deprecated = "moved to `piccolo_resp`"]
    #[doc(hidden)]
    pub mod resp {
        pub use piccolo_resp::*;

        #[deprecated = "renamed to `ValueChunk`"]
        #[doc(hidden)]
        pub type Piece = piccolo_resp::ValueChunk;

        #[deprecated = "renamed to `prefix`"]
        #[doc(hidden)]
        pub mod opening {
            pub use piccolo_resp::prefix::*;

            #[deprecated = "renamed to `CommandPrefix`"]
            #[doc(hidden)]
            pub type Opening<T> = CommandPrefix<T>;
        }

        #[deprecated = "moved to `piccolo_resp::reply`"]
        #[doc(hidden)]
        pub mod reply {
            pub use piccolo_resp::reply::*;

            #[deprecated = "renamed to `ValueChunk`"]
            #[doc(hidden)]
            pub type Piece = piccolo_resp::reply::ValueChunk;

            #[deprecated = "renamed to `concatenated`"]
            #[doc(hidden)]
            pub fn whole(bytes: &[u8], chunks: &[piccolo_resp::ValueChunk]) -> Vec<u8> {
                piccolo_resp::reply::concatenated(bytes, chunks)
            }
        }
    }

    #[deprecated = "moved to `piccolo_core::shard`"]
    #[doc(hidden)]
    pub mod shard {
        pub use piccolo_core::shard::*;

        #[deprecated = "renamed to `SharedCounters`"]
        #[doc(hidden)]
        pub type Shared = piccolo_core::shard::SharedCounters;

        #[deprecated = "renamed to `ListenerKind`"]
        #[doc(hidden)]
        pub use piccolo_core::shard::ListenerKind as Door;

        #[deprecated = "renamed to `NewClient`"]
        #[doc(hidden)]
        pub type Newcomer = piccolo_core::shard::NewClient;

        #[deprecated = "renamed to `PollMembers`"]
        #[doc(hidden)]
        pub type Roll = piccolo_core::shard::PollMembers;

        #[deprecated = "renamed to `PollMode`"]
        #[doc(hidden)]
        pub use piccolo_core::shard::PollMode as Calls;

        #[deprecated = "renamed to `TargetPlacement`"]
        #[doc(hidden)]
        pub type Wish = piccolo_core::shard::TargetPlacement;

        #[deprecated = "renamed to `ListenerSettings`"]
        #[doc(hidden)]
        pub type Doors = piccolo_core::shard::ListenerSettings;

        #[deprecated = "renamed to `MigrationBudget`"]
        #[doc(hidden)]
        pub type MoveBudget = piccolo_core::shard::MigrationBudget;

        #[deprecated = "renamed to `ConnectionId`"]
        #[doc(hidden)]
        pub type StreamKey = piccolo_core::shard::ConnectionId;

        #[doc(hidden)]
        pub use piccolo_command::number::{NATIVE_SCAN, NATIVE_TOPOLOGY, OTHER};
    }

    #[deprecated = "moved to `piccolo_store`"]
    #[doc(hidden)]
    pub mod store {
        pub use piccolo_store::*;

        #[deprecated = "renamed to `Defragmenter`"]
        #[doc(hidden)]
        pub type Mover = piccolo_store::Defragmenter;

        #[deprecated = "renamed to `ClockHand`"]
        #[doc(hidden)]
        pub type Hand = piccolo_store::ClockHand;

        #[deprecated = "renamed to `LONG_VALUE_BYTES_MIN`"]
        #[doc(hidden)]
        pub const HELD_BYTES_MIN: usize = piccolo_store::LONG_VALUE_BYTES_MIN;

        #[deprecated = "moved to `piccolo_store::collection`"]
        #[doc(hidden)]
        pub mod collection {
            pub use piccolo_store::collection::*;

            #[deprecated = "renamed to `CollectionError`"]
            #[doc(hidden)]
            pub use piccolo_store::collection::CollectionError as Unfit;
        }

        #[deprecated = "moved to `piccolo_store::record`"]
        #[doc(hidden)]
        pub mod record {
            pub use piccolo_store::record::*;

            #[deprecated = "renamed to `split_offset`"]
            #[doc(hidden)]
            pub fn parting(records: &[u8], bytes_max: usize) -> Option<usize> {
                piccolo_store::record::split_offset(records, bytes_max)
            }
        }
    }
}

pub(crate) mod admin {
    #[deprecated = "renamed to `AdminSocket`"]
    #[doc(hidden)]
    pub type Door = crate::admin::AdminSocket;

    #[deprecated = "moved to `piccolo_admin_api::health`"]
    #[doc(hidden)]
    pub mod health {
        pub use piccolo_admin_api::health::*;
    }

    #[deprecated = "moved to `piccolo_admin_api::status`"]
    #[doc(hidden)]
    pub mod status {
        pub use piccolo_admin_api::status::*;

        #[deprecated = "renamed to `BootstrapStatus`"]
        #[doc(hidden)]
        pub type Founding = BootstrapStatus;
    }

    #[deprecated = "moved to `piccolo_admin_api::verdict`"]
    #[doc(hidden)]
    pub mod verdict {
        pub use piccolo_admin_api::verdict::*;
    }
}

pub(crate) mod admin_reply {
    #[deprecated = "renamed to `encode_problem`"]
    #[doc(hidden)]
    pub fn last_words(status: hyper::StatusCode, detail: &str) -> Vec<u8> {
        crate::admin::reply::encode_problem(status, detail)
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
    #[deprecated = "renamed to `piccolo_cli::QueryFlags`"]
    #[doc(hidden)]
    pub type AskFlags = piccolo_cli::QueryFlags;

    #[deprecated = "moved to `piccolo_cli`"]
    #[doc(hidden)]
    pub use piccolo_cli::{
        CliError, Output, error, import, leave, locate, members, moves, nodes, recover, remove,
        ring, status, top,
    };

    #[deprecated = "moved to `piccolo_cli::http`"]
    #[doc(hidden)]
    pub mod http {
        pub use piccolo_cli::http::*;

        #[deprecated = "renamed to `TIMEOUT`"]
        #[doc(hidden)]
        pub const PATIENCE: std::time::Duration = REQUEST_TIMEOUT;
    }

    #[deprecated = "moved to `piccolo_cli::terminal`"]
    #[doc(hidden)]
    pub mod terminal {
        pub use piccolo_cli::terminal::*;

        #[deprecated = "renamed to `supports_ansi`"]
        #[doc(hidden)]
        pub fn is_capable() -> bool {
            supports_ansi()
        }

        #[deprecated = "renamed to `is_colored`"]
        #[doc(hidden)]
        pub fn is_coloured() -> bool {
            is_colored()
        }
    }
}

impl Config {
    #[deprecated = "renamed to `can_adopt_name`"]
    #[doc(hidden)]
    pub fn may_be_called(&self, stored_name: &str) -> bool {
        self.can_adopt_name(stored_name)
    }
}
