//! The settings that a node takes from Kubernetes: its zone, its worker, and its part in the
//! bootstrap.

use std::ops::Range;

use piccolo_cli::kubernetes::{Api, ApiError, shortened_name};
use piccolo_gossip::WorkerName;

use super::Pod;
use super::policy::Identity;
use crate::config::{ServeConfig, Start};
use crate::io::NodeError;

/// The settings that a running node can still adopt.
#[derive(Debug, Default, Clone, Copy)]
pub(super) struct LateSettings {
    /// `None` with `--worker`.
    pub(super) worker: Option<WorkerName>,
    /// 0 if this node takes no part in the bootstrap.
    pub(super) expected_nodes: u16,
}

impl Pod {
    /// With `--stateful-set`, finds this node's pod and completes `config`.
    pub(in crate::io) fn discover(config: &mut ServeConfig) -> Result<Option<Self>, NodeError> {
        let (given, label) = (&config.given, config.given.zone_label.clone());
        if label.is_some() && (given.stateful_set.is_none() || !config.zone.is_empty()) {
            return Err(NodeError::ZoneLabel);
        }
        let Some(set) = &given.stateful_set else { return Ok(None) };
        let identity = Identity::new(set, &config.name, given.is_cache())
            .ok_or_else(|| NodeError::PodName { set: set.clone() })?;
        let account = given.with_defaults().service_account.unwrap_or_default();
        let (api, has_worker_flag) = (Api::from_environment(&account)?, given.worker.is_some());
        let expect = match config.start {
            Start::Join { expect, .. } => expect,
            Start::Create => None,
        };
        let mut pod = Self { api, identity, expect, has_worker_flag, settings: None };
        match pod.complete(config, label.as_deref()) {
            // A restart must not depend on the control plane, but a wrong zone would move slots.
            Err(error @ ApiError::Unavailable(_)) if label.is_none() => {
                tracing::warn!("{error}");
                pod.plan_bootstrap(config, &(0..u32::MAX));
            }
            outcome => outcome?,
        }
        Ok(Some(pod))
    }

    /// Reads the settings, and returns the set's ordinals and the pod's Kubernetes node.
    pub(super) fn read_settings(&mut self) -> Result<(Range<u32>, String), ApiError> {
        let (set, name) = (self.api.stateful_set(&self.identity.set)?, self.identity.name());
        let own = self.api.pods(&set)?.into_iter().find(|pod| pod.name == name);
        let own = own.ok_or_else(|| ApiError::NotFound(format!("pod {name}")))?;
        let worker = WorkerName::new(&shortened_name(&own.machine)).ok();
        self.settings = Some(LateSettings {
            worker: worker.filter(|_| !self.has_worker_flag),
            expected_nodes: self.expected_nodes(&set.ordinals).unwrap_or(0) as u16,
        });
        Ok((set.ordinals, own.machine))
    }

    fn complete(&mut self, config: &mut ServeConfig, label: Option<&str>) -> Result<(), ApiError> {
        let (ordinals, machine) = self.read_settings()?;
        if let Some(label) = label {
            let zone = self.api.machine_label(&machine, label)?.filter(|it| !it.is_empty());
            config.zone = zone.ok_or_else(|| {
                let advice = "add the label, or remove --zone-label";
                ApiError::NotFound(format!("label {label} on node {machine}: {advice}"))
            })?;
        }
        self.plan_bootstrap(config, &ordinals);
        Ok(())
    }

    /// Only the first `--expect` pods bootstrap, and all of them must agree, so that no number of
    /// pods can form two clusters.
    fn expected_nodes(&self, ordinals: &Range<u32>) -> Option<usize> {
        let mut founders = ordinals.clone().take(self.expect?);
        let count = founders.len();
        founders.any(|it| it == self.identity.ordinal).then_some(count)
    }

    fn plan_bootstrap(&self, config: &mut ServeConfig, ordinals: &Range<u32>) {
        if let Start::Join { expect: Some(expect), .. } = &mut config.start {
            let count = self.expected_nodes(ordinals);
            (*expect, config.is_founder) = (count.unwrap_or(*expect), count.is_some());
        }
    }
}
