//! The settings that a node takes from Kubernetes: its zone, and its part in the bootstrap.

use std::ops::Range;
use std::path::Path;

use piccolo_cli::kubernetes::{Api, ApiError};

use super::Pod;
use super::policy::Identity;
use crate::config::{AddedSettings, Config, SERVICE_ACCOUNT_DIRECTORY, Start};
use crate::io::ServeError;

impl Pod {
    /// With `--stateful-set`, finds this node's pod and completes `config`.
    pub(in crate::io) fn discover(
        config: &mut Config,
        added: &AddedSettings,
    ) -> Result<Option<Self>, ServeError> {
        let label = added.zone_label.as_deref();
        if label.is_some() && (added.stateful_set.is_none() || !config.zone.is_empty()) {
            return Err(unusable("--zone-label needs --stateful-set, and replaces --zone".into()));
        }
        let Some(set) = &added.stateful_set else { return Ok(None) };
        let identity = Identity::new(set, &config.name).ok_or_else(|| {
            unusable(format!("--stateful-set: --name must be the pod's name, such as {set}-0"))
        })?;
        let to_serve_error = |error| unusable(format!("--stateful-set: {error}"));
        let account = added.service_account.as_deref();
        let api = Api::from_environment(account.unwrap_or(Path::new(SERVICE_ACCOUNT_DIRECTORY)));
        let pod = Self { api: api.map_err(to_serve_error)?, identity };
        match pod.complete(config, label) {
            // A restart must not depend on the control plane, but a wrong zone would move slots.
            Err(error @ ApiError::Unavailable(_)) if label.is_none() => {
                tracing::warn!("{error}");
                pod.plan_bootstrap(config, &(0..u32::MAX));
            }
            outcome => outcome.map_err(to_serve_error)?,
        }
        Ok(Some(pod))
    }

    /// Lists the pods even without a label, so that a missing permission shows at the start.
    fn complete(&self, config: &mut Config, label: Option<&str>) -> Result<(), ApiError> {
        let set = self.api.stateful_set(&self.identity.set)?;
        let own = self.api.pods(&set)?.into_iter().find(|pod| pod.name == config.name);
        let own = own.ok_or_else(|| ApiError::NotFound(format!("pod {}", config.name)))?;
        if let Some(label) = label {
            let zone = self.api.machine_label(&own.machine, label)?.filter(|it| !it.is_empty());
            config.zone = zone.ok_or_else(|| {
                let advice = "add the label, or remove --zone-label";
                ApiError::NotFound(format!("label {label} on node {}: {advice}", own.machine))
            })?;
        }
        self.plan_bootstrap(config, &set.ordinals);
        Ok(())
    }

    /// Only the first `--expect` pods bootstrap, and all of them must agree, so that no number of
    /// pods can form two clusters.
    fn plan_bootstrap(&self, config: &mut Config, ordinals: &Range<u32>) {
        if let Start::Join { expect: Some(expect), .. } = &mut config.start {
            *expect = ordinals.len().clamp(1, *expect);
            config.is_founder =
                ordinals.clone().take(*expect).any(|it| it == self.identity.ordinal);
        }
    }
}

fn unusable(message: String) -> ServeError {
    ServeError::TokenFile(message)
}
