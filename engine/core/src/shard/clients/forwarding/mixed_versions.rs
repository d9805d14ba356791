//! Commands during a rolling upgrade, while some member lacks a feature that they
//! [require](piccolo_command::Command::requires). Such a member rejects them as malformed, but
//! executes the rest of a transaction.
//!
//! A single command is sent anyway: its slot's leader may be a member that has the feature.

use piccolo_command::run::required_features;
use piccolo_schema::link::RequestKind;

use super::requests::PendingRequest;
use crate::shard::context::Context;
use crate::shard::mesh::error::ClusterError;

/// The reply of every version to a forwarded command that it does not know.
const MALFORMED_REQUEST_REPLY: &[u8] = b"-ERR malformed request\r\n";

impl PendingRequest {
    /// The error for a transaction that an old member might execute only in part.
    #[inline]
    pub(super) fn partial_execution_error(&self, context: &Context) -> Option<ClusterError> {
        if self.head.kind != RequestKind::Unit {
            return None;
        }
        match context.members.lacking_features() {
            0 => None,
            lacking => ClusterError::for_missing_features(self.required_feature_bits() & lacking),
        }
    }

    /// The error to report instead of `reply`, if that comes from a member that lacks a feature.
    #[inline]
    pub(super) fn old_member_error(&self, reply: &[u8]) -> Option<ClusterError> {
        if reply == MALFORMED_REQUEST_REPLY {
            ClusterError::for_missing_features(self.required_feature_bits())
        } else {
            None
        }
    }

    fn required_feature_bits(&self) -> u64 {
        required_features(self.head.kind, &self.body)
    }
}
