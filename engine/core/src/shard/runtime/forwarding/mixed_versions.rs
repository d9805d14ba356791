//! Commands during a rolling upgrade, while some member lacks a feature that they
//! [require](piccolo_command::Command::requires). Such a member rejects them as malformed, but
//! executes the rest of a transaction.
//!
//! A single command is sent anyway: its slot's leader may be a member that has the feature.

use piccolo_command::run::required_features;
use piccolo_schema::features::{SCRIPT_REFUSALS, SUPPORTED};

use super::requests::PendingRequest;
use crate::shard::context::Context;
use crate::shard::mesh::error::ClusterError;
use crate::shard::protocol::Kind;
use crate::shard::protocol::failure::{Cause, Failure, Reason, is_script};

impl PendingRequest {
    /// The error for a transaction that an old member might execute only in part.
    #[inline]
    pub(super) fn partial_execution_error(&self, context: &Context) -> Option<ClusterError> {
        (self.head.kind == Kind::Transaction).then(|| self.missing_feature_error(context)).flatten()
    }

    /// The failure for an `error` that a leader has sent as the command's reply.
    #[cold]
    pub(super) fn failure_in(&self, context: &Context, error: &[u8]) -> Failure {
        if self.is_cancellation() {
            return ClusterError::OutcomeUnknown.into();
        }
        let cause = match Cause::decode(error) {
            Cause::Refused(Reason::Malformed)
                if let Some(error) = self.missing_feature_error(context) =>
            {
                return error.into();
            }
            // An older leader does not tell these refusals from a script's own errors.
            cause @ Cause::Refused(Reason::Memory | Reason::Disk | Reason::ReadOnly)
                if !context.members.supports(SCRIPT_REFUSALS) =>
            {
                cause
            }
            cause if cause == Cause::Command || !is_script(self.head.kind.into(), &self.body) => {
                cause
            }
            _ => Cause::Command,
        };
        Failure { cause, reply: error.to_vec() }
    }

    fn missing_feature_error(&self, context: &Context) -> Option<ClusterError> {
        let members = Some(&context.members).filter(|members| !members.supports(SUPPORTED))?;
        let required = required_features(self.head.kind.into(), &self.body);
        ClusterError::for_missing_features(members.lacking(required))
    }
}
