//! The types of the flags' values: their parsers, and their form in TOML.

use std::net::IpAddr;
use std::num::NonZeroU16;
use std::path::PathBuf;

use log::LevelFilter;
use piccolo_admin_api::settings::Switch;
use piccolo_cli::kubernetes::shortened_name;
use piccolo_core::shard::{
    Acks, Atomicity, LeaderPlacement, PipelineOrder, PlacementMode, ProtectedMode, StartupSettings,
};
use piccolo_gossip::WorkerName;
use piccolo_program::byte_count::{BadByteCount, ByteCount};
use piccolo_program::logger::LogFormat;
use piccolo_schema::locator::{KeyGroups, SingleSlotDatabases};
use piccolo_schema::release::Release;
use piccolo_store::Policy;
use piccolo_store::keyspace::EventClasses;
use piccolo_tls::rustls::pki_types::DnsName;
use piccolo_tls::{AuthClients, CertificateUser, Mode};
use piccolo_wal::SyncPolicy;
use toml::Value;

use super::{Address, Host, Pin, SocketMode};

const SENTINEL_NAME_BYTES_MAX: usize = 64;

/// The type of a flag's value.
pub(super) trait FlagValue: Sized {
    /// What the flag's parser returns: an element of a list, and else the value itself.
    type Item: Clone + Send + Sync + 'static;
    const IS_LIST: bool = false;

    fn from_items(items: Vec<Self::Item>) -> Option<Self>;

    /// A size is its number of bytes.
    fn toml_value(&self) -> Value;
}

impl<T: ToString + Clone + Send + Sync + 'static> FlagValue for Vec<T> {
    type Item = T;
    const IS_LIST: bool = true;

    fn from_items(items: Self) -> Option<Self> {
        Some(items)
    }

    fn toml_value(&self) -> Value {
        self.iter().map(T::to_string).collect::<Vec<_>>().into()
    }
}

macro_rules! single_values {
    ($($($Type:ty),+ => |$value:ident| $toml:expr;)*) => {$($(
        impl FlagValue for $Type {
            type Item = Self;

            fn from_items(mut items: Vec<Self>) -> Option<Self> {
                items.pop()
            }

            fn toml_value(&self) -> Value {
                let $value = self;
                $toml.into()
            }
        }
    )+)*};
}

single_values! {
    bool, u8, u32 => |it| *it;
    u16 => |it| i64::from(*it);
    u64, usize => |it| *it as i64;
    NonZeroU16 => |it| i64::from(it.get());
    ByteCount => |it| it.0.cast_signed();
    String, WorkerName => |it| it.as_str();
    PathBuf => |it| it.display().to_string();
    LevelFilter => |it| it.as_str().to_lowercase();
    Acks, Address, Atomicity, AuthClients, CertificateUser, EventClasses, Host, KeyGroups,
    LeaderPlacement, LogFormat, Mode, Pin, PipelineOrder, PlacementMode, Policy, Release,
    SingleSlotDatabases,
    ProtectedMode, SocketMode, Switch, SyncPolicy
        => |it| it.to_string();
}

pub(super) fn bytes(text: &str) -> Result<u64, BadByteCount> {
    text.parse().map(|ByteCount(bytes)| bytes)
}

/// Accepts 1 to 64 printable ASCII characters, but no space: clients split `+switch-master` there.
pub(super) fn sentinel_name(text: &str) -> Result<String, &'static str> {
    let is_valid = (1..=SENTINEL_NAME_BYTES_MAX).contains(&text.len())
        && text.bytes().all(|byte| byte.is_ascii_graphic());
    is_valid
        .then(|| text.to_owned())
        .ok_or("write 1 to 64 printable ASCII characters without spaces, such as mymaster")
}

pub(crate) fn cluster_name(text: &str) -> Result<String, &'static str> {
    piccolo_gossip::check_name(text)
        .map(|()| text.to_owned())
        .or(Err("write 1 to 64 printable ASCII characters without spaces, such as production"))
}

pub(super) fn worker(text: &str) -> Result<WorkerName, String> {
    WorkerName::new(&shortened_name(text)).map_err(|fault| format!("the name {fault}"))
}

pub(super) fn port(text: &str) -> Result<NonZeroU16, &'static str> {
    text.parse().map_err(|_| "write a port from 1 to 65535, such as 26379")
}

pub(super) fn event_classes(text: &str) -> Result<EventClasses, &'static str> {
    EventClasses::parse(text.as_bytes()).ok_or("write letters from Ag$lshzxeKEtmdn, such as Ex")
}

pub(super) fn output_limits(text: &str) -> Result<String, &'static str> {
    StartupSettings::accepts_output_limits(text).then(|| text.to_owned()).ok_or(
        "write normal, replica or pubsub and HARD SOFT SECONDS in one quoted value, such as \
             'pubsub 64mb 16mb 60'",
    )
}

pub(super) fn peer_name(text: &str) -> Result<String, &'static str> {
    if let Ok(address) = text.parse::<IpAddr>() {
        return Ok(address.to_string());
    }
    DnsName::try_from(text.strip_prefix("*.").unwrap_or(text))
        .map(|_| text.trim_end_matches('.').to_owned())
        .or(Err("write a DNS name, which may start with `*.`, or an IP address"))
}
