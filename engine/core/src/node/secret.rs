//! Passes gossip's secrets on to the shards, and says what they leave unprotected.

use piccolo_gossip::Keys;
use piccolo_schema::features::{RELEASE_0_8, has};
use piccolo_text::plural::{abridged, join_names};

use super::{Node, NodeAction};
use crate::shard::Control;

impl Node {
    /// Why a host can join without a secret that clients need, and the step that ends this.
    pub(super) fn peer_port_warning(&self) -> Option<String> {
        let (keyring, users) = (self.state.gossip.keyring(), self.shared_users()?);
        if self.state.is_standalone || !self.cluster().is_some() {
            None
        } else if keyring.own.is_none() {
            (!users.allows_anonymous_clients())
                .then(|| format!("any host can join without a password: {}", self.add_key_advice()))
        } else if keyring.own.as_ref().is_some_and(Keys::are_from_passwords)
            && !users.accepts_startup_password()
        {
            Some(format!(
                "a host can still join with the --requirepass that a command has replaced: {}",
                self.add_key_advice()
            ))
        } else {
            keyring.is_changing().then(|| self.describe_change_of_secret())
        }
    }

    pub(super) fn publish_keyring(&mut self) {
        let keyring = self.state.gossip.keyring();
        if *keyring == self.shard_keyring {
            return;
        }
        if self.shard_keyring.is_changing() && !keyring.is_changing() {
            let text = "all members have this node's secret, so the peer port accepts no other";
            self.outputs.push(NodeAction::Say(text.to_owned()));
        }
        self.shard_keyring = keyring.clone();
        self.outputs.push(NodeAction::Control(Control::Keys(keyring.clone())));
        // The roster stores the secret.
        self.needs_view_refresh = true;
    }

    /// A directory that 0.7.0 may open records no secret, so its node could not accept the former.
    fn add_key_advice(&self) -> String {
        let is_upgraded =
            self.members().all(|it| !it.state.is_live() || has(it.features, RELEASE_0_8));
        let first =
            if is_upgraded { "" } else { "finish the upgrade without --compatible-with, then " };
        format!("{first}restart each node with the same --cluster-key, one at a time")
    }

    fn describe_change_of_secret(&self) -> String {
        let (gossip, keyring) = (&self.state.gossip, self.state.gossip.keyring());
        let how = if keyring.is_open { "without a password" } else { "with the former password" };
        let is_password = keyring.own.as_ref().is_some_and(Keys::are_from_passwords);
        let flag = if is_password { "--requirepass" } else { "--cluster-key" };
        let delaying = || gossip.members_delaying_secret();
        let names =
            join_names(&abridged(&delaying().map(|it| it.name.clone()).collect::<Vec<_>>()));
        let step = if !has(gossip.me().features, RELEASE_0_8) {
            "restart each node without --compatible-with".to_owned()
        } else if delaying().any(|it| !has(it.features, RELEASE_0_8)) {
            format!("finish the upgrade of {names}")
        } else if delaying().any(|it| it.state.is_live()) {
            format!("restart {names} with the {flag} of {}", self.name())
        } else if delaying().next().is_some() {
            format!("start {names} with the {flag} of {}, or run `piccolo remove`", self.name())
        } else {
            "this ends within seconds".to_owned()
        };
        format!("any host can join {how}: {step}")
    }
}
