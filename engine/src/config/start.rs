//! `--create`, `--join` and `--expect`: whether a node bootstraps a cluster or joins one.
//!
//! The three are merged as a unit: the highest layer (command line, environment, file) that sets
//! `--create` or `--join` overrides all three in the layers below.

use clap::parser::ValueSource;
use clap::{ArgMatches, Args, Command, FromArgMatches};
use piccolo_program::value::whole;

/// The heading of the cluster flags in `--help`.
pub(super) const CLUSTER: &str = "Cluster";

/// The flags as clap parses them, from the command line or the environment.
#[derive(Args, Debug)]
struct RawStartFlags {
    /// Bootstrap a new one-node cluster
    #[arg(long, help_heading = CLUSTER, env = "PICCOLO_CREATE")]
    create: bool,
    /// Join the cluster of these seed nodes, given by their peer addresses
    #[arg(long, help_heading = CLUSTER, env = "PICCOLO_JOIN", value_name = "ADDR,..",
          value_delimiter = ',')]
    join: Option<Vec<String>>,
    /// With --join: bootstrap a cluster once N nodes without one have found each other
    #[arg(long, help_heading = CLUSTER, env = "PICCOLO_EXPECT", value_name = "N",
          value_parser = whole::<usize>("nodes, including this one, such as 2"))]
    expect: Option<usize>,
}

/// The settings for creating or joining a cluster, each `None` if it was not given.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct StartFlags {
    /// Whether to create a cluster.
    pub create: Option<bool>,
    /// Peer addresses of a cluster to join.
    pub join: Option<Vec<String>>,
    /// The number of nodes that must meet to bootstrap a cluster.
    pub expect: Option<usize>,
}

impl StartFlags {
    /// Merges two layers. `lower` is ignored if `self` says to create or to join.
    #[must_use]
    pub fn over(self, lower: Self) -> Self {
        if self.create == Some(true) || self.join.is_some() {
            return self;
        }
        Self {
            create: self.create.or(lower.create),
            join: lower.join,
            expect: self.expect.or(lower.expect),
        }
    }

    /// The flags that came from `source`: the command line or the environment.
    fn from_source(matches: &ArgMatches, source: ValueSource) -> Result<Self, clap::Error> {
        let RawStartFlags { create, join, expect } = RawStartFlags::from_arg_matches(matches)?;
        let is_from_source = |name| matches.value_source(name) == Some(source);
        Ok(Self {
            create: is_from_source("create").then_some(create),
            join: join.filter(|_| is_from_source("join")),
            expect: expect.filter(|_| is_from_source("expect")),
        })
    }
}

impl Args for StartFlags {
    fn augment_args(command: Command) -> Command {
        RawStartFlags::augment_args(command)
    }

    fn augment_args_for_update(command: Command) -> Command {
        RawStartFlags::augment_args_for_update(command)
    }
}

impl FromArgMatches for StartFlags {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let line = Self::from_source(matches, ValueSource::CommandLine)?;
        Ok(line.over(Self::from_source(matches, ValueSource::EnvVariable)?))
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        let lower = std::mem::take(self);
        *self = Self::from_arg_matches(matches)?.over(lower);
        Ok(())
    }
}
