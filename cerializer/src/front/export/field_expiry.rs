//! Reads the expiry times of the hash fields that an export writes.

use piccolo_resp::client::ServerError;

use super::Export;
use super::collections::with_key;
use crate::front::errors::fail_on_error_reply;
use crate::http::problem::{Kind, Problem};
use crate::resp::{self, Commands};

/// The reply of `HPEXPIRETIME` for a field that does not exist.
const MISSING_FIELD: i64 = -2;

impl Export {
    /// The fields and values of a page, and the expiry of each field. A field that has expired
    /// since the page was read is left out, since it would otherwise become permanent.
    pub(super) async fn with_field_expiries<'a>(
        &self,
        key: &[u8],
        strings: Vec<&'a [u8]>,
    ) -> Result<(Vec<&'a [u8]>, Vec<Option<u64>>), Problem> {
        let fields = strings.as_chunks().0;
        let times =
            self.read_field_times(key, fields).await.map_err(|problem| with_key(key, problem))?;
        let Some(times) = times else { return Ok((strings, Vec::new())) };
        let present = fields.iter().zip(times).filter(|(_, time)| *time != MISSING_FIELD);
        let (fields, expiries): (Vec<_>, _) =
            present.map(|(field, time)| (*field, u64::try_from(time).ok())).unzip();
        Ok((fields.into_flattened(), expiries))
    }

    /// The reply of `HPEXPIRETIME`; `None` if none of the fields can have an expiry.
    async fn read_field_times(
        &self,
        key: &[u8],
        fields: &[[&[u8]; 2]],
    ) -> Result<Option<Vec<i64>>, Problem> {
        if fields.is_empty() {
            return Ok(None);
        }
        let count = fields.len().to_string();
        let mut command = vec![b"HPEXPIRETIME", key, b"FIELDS", count.as_bytes()];
        command.extend(fields.iter().map(|[name, _]| name));
        let reservation = &mut self.service.admission.empty_memory_reservation();
        let reply = self.read_with_retry(key, &Commands::of(&command), reservation).await?;
        // A refusal, as for a user who may not run the command, matters only if a field expires.
        let error = ServerError::of_reply(&reply);
        if matches!(error, Some(ServerError::Generic(_) | ServerError::NoPermission { .. }))
            && !self.has_expiring_fields(key).await?
        {
            return Ok(None);
        }
        let times: Vec<_> = resp::integers(&fail_on_error_reply(reply)?).collect();
        if times.len() != fields.len() {
            return Err(Problem::new(Kind::BadGateway, "unexpected reply to HPEXPIRETIME"));
        }
        Ok(Some(times))
    }

    /// Whether any hash in the database has an expiring field, according to the leader of `key`.
    async fn has_expiring_fields(&self, key: &[u8]) -> Result<bool, Problem> {
        let reservation = &mut self.service.admission.empty_memory_reservation();
        let info =
            self.read_with_retry(key, &Commands::of(&["INFO", "keyspace"]), reservation).await?;
        let (info, start) = (fail_on_error_reply(info)?, format!("db{}:", self.database));
        Ok(String::from_utf8_lossy(&info)
            .lines()
            .filter_map(|line| line.strip_prefix(&start)?.split_once("keys_with_volatile_items="))
            .any(|(_, count)| count != "0"))
    }
}
