//! Settings in the text form of CONFIG.

use std::time::Duration;

use piccolo_command::acl::audit::LOG_ENTRIES_MAX;
use piccolo_resp::number;
use piccolo_store::Policy;
use piccolo_store::keyspace::EventClasses;

use super::Setting;
use crate::shard::context::slowlog::SLOWLOG_ENTRIES_MAX;

pub(crate) const NOT_AN_INTEGER_ERROR: &str = "argument couldn't be parsed into an integer";

/// Parses one setting, or returns why the value is invalid; `None` if it cannot be changed.
pub(crate) fn parse_setting(name: &[u8], value: &[u8]) -> Option<Result<Setting, String>> {
    let between = |least: i64, most: i64| match number::parse_i64(value) {
        Some(number) if (least..=most).contains(&number) => Ok(number),
        Some(_) => Err(format!("argument must be between {least} and {most} inclusive")),
        None => Err(NOT_AN_INTEGER_ERROR.to_owned()),
    };
    Some(match name {
        b"acl-pubsub-default" => match &value.to_ascii_lowercase()[..] {
            b"allchannels" => Ok(Setting::AllChannelsByDefault(true)),
            b"resetchannels" => Ok(Setting::AllChannelsByDefault(false)),
            _ => Err("argument(s) must be one of the following: allchannels, resetchannels".into()),
        },
        b"acllog-max-len" => between(0, LOG_ENTRIES_MAX as i64)
            .map(|entries| Setting::AclLogEntriesMax(entries as usize)),
        b"atomicity" => String::from_utf8_lossy(value)
            .parse()
            .map(Setting::Atomicity)
            .map_err(|_| "argument(s) must be one of the following: all, multi, watch".to_owned()),
        b"busy-reply-threshold" | b"lua-time-limit" => between(0, i64::MAX)
            .map(|millis| Setting::BusyReplyThreshold(Duration::from_millis(millis as u64))),
        b"maxmemory" => parse_memory_size(value)
            .map(Setting::MemoryMax)
            .ok_or_else(|| "argument must be a memory value".to_owned()),
        b"maxmemory-policy" => {
            let policy = std::str::from_utf8(value).ok().and_then(|text| text.parse().ok());
            policy.map(Setting::Policy).ok_or_else(|| {
                let known = Policy::ALL.map(Policy::name).join(", ");
                format!("argument(s) must be one of the following: {known}")
            })
        }
        b"notify-keyspace-events" => EventClasses::parse(value)
            .map(Setting::EventClasses)
            .ok_or_else(|| "Invalid event class character. Use 'Ag$lshzxeKEtmdn'.".to_owned()),
        b"pipeline-order" => {
            String::from_utf8_lossy(value).parse().map(Setting::PipelineOrder).map_err(|_| {
                "argument(s) must be one of the following: acquire-release, strict, slot".to_owned()
            })
        }
        b"requirepass" => Ok(Setting::Password((!value.is_empty()).then(|| value.to_vec()))),
        b"tracking-table-max-keys" => {
            between(0, i64::MAX).map(|keys| Setting::TrackingKeysMax(keys as usize))
        }
        b"slowlog-log-slower-than" => between(-1, i64::MAX).map(Setting::SlowlogSlowerThan),
        b"slowlog-max-len" => between(0, SLOWLOG_ENTRIES_MAX as i64)
            .map(|entries| Setting::SlowlogEntriesMax(entries as usize)),
        _ => return None,
    })
}

/// Parses a size as Redis does: `100mb` is 100 times 1024 times 1024, `100m` a hundred million.
pub(crate) fn parse_memory_size(value: &[u8]) -> Option<usize> {
    let digits = value.iter().take_while(|byte| byte.is_ascii_digit()).count();
    let factor = match value[digits..].to_ascii_lowercase().as_slice() {
        b"" | b"b" => 1,
        b"k" => 1000,
        b"kb" => 1 << 10,
        b"m" => 1_000_000,
        b"mb" => 1 << 20,
        b"g" => 1_000_000_000,
        b"gb" => 1 << 30,
        _ => return None,
    };
    let text = std::str::from_utf8(&value[..digits]).ok()?;
    text.parse::<usize>().ok()?.checked_mul(factor)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn memory_is_read_like_redis_reads_it() {
        assert_eq!(parse_memory_size(b"0"), Some(0));
        assert_eq!(parse_memory_size(b"100"), Some(100));
        assert_eq!(parse_memory_size(b"2K"), Some(2000));
        assert_eq!(parse_memory_size(b"2kb"), Some(2048));
        assert_eq!(parse_memory_size(b"3gb"), Some(3 << 30));
        for wrong in [&b""[..], b"mb", b"-1", b"1 mb", b"1tb", b"99999999999999999999", b"1.5gb"] {
            assert_eq!(parse_memory_size(wrong), None);
        }
    }
}
