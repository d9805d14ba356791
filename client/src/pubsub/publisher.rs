//! Publishes messages, each at most once.

use super::connection::{Connection, connect_to_any};
use super::{MESSAGE_BYTES_MAX, NAME_BYTES_MAX, check_length};
use crate::error::Error;
use crate::settings::Settings;

/// A client's connection for `PUBLISH`, which is opened on demand.
#[derive(Debug, Default)]
pub(crate) struct Publisher {
    connection: Option<Connection>,
    /// The node of the last connection. It is tried last, since it has failed or refused.
    last_address: String,
}

impl Publisher {
    /// Publishes through the open connection, or else through the first of `addresses` that
    /// answers. Returns the number of receivers.
    pub(crate) fn publish(
        &mut self,
        addresses: impl FnOnce() -> Vec<String>,
        settings: &Settings,
        channel: &[u8],
        payload: &[u8],
    ) -> Result<u64, Error> {
        check_length("a channel name", channel, NAME_BYTES_MAX)?;
        check_length("a message", payload, MESSAGE_BYTES_MAX)?;
        let cluster = settings.guard.cluster();
        self.connection.take_if(|it| it.cluster != cluster || !it.is_idle_and_open());
        let mut connection = match self.connection.take() {
            Some(connection) => connection,
            None => connect_to_any(addresses(), &mut self.last_address, settings, |_| Ok(()))?,
        };
        // After an error reply the connection is dropped too, since its node may be partitioned.
        let receivers = connection
            .send([[&b"PUBLISH"[..], channel, payload]])
            .and_then(|()| connection.reply())
            .map_err(|error| Error::Unknown { detail: error.to_string() })??
            .and_then(|receivers| u64::try_from(receivers).ok())
            .ok_or_else(|| Error::Unknown {
                detail: format!("{}: the reply is not a count", connection.address),
            })?;
        self.connection = Some(connection);
        Ok(receivers)
    }
}
