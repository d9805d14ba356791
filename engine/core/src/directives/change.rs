//! The values that CONFIG SET accepts for a directive.

use piccolo_admin_api::settings::Syntax;

use crate::shard::{RedisSettings, normalize_setting};

/// Whether and how CONFIG SET changes a directive.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Change {
    /// The table of settings has its syntax, and the node has its value.
    OfRow,
    /// It has a syntax that settings have too.
    Plain(Syntax),
    /// `yes` or `no`.
    YesOrNo,
    /// A size with this minimum.
    Bytes(i64),
    /// A size, or a percentage such as `10%`.
    BytesOrPercent,
    /// One or more of these.
    Words(&'static [&'static str]),
    /// Pairs of seconds and changes, as in `save`.
    SavePoints,
    /// Numbers from 0 to 100.
    Percentiles,
    /// The three numbers of `oom-score-adj-values`.
    OomScores,
    /// Redis can change it at run time, but Piccolo cannot.
    Restart,
    /// Redis cannot change it at run time either.
    Immutable,
    /// Redis can change it only with `enable-protected-configs`.
    Protected,
    /// It is no setting, so CONFIG does not know it.
    NoValue,
}

impl Change {
    /// Spells a new value as CONFIG GET reports it. The errors are Redis', where it has one.
    pub(crate) fn parse(self, value: &str) -> Result<String, String> {
        let normalize = |syntax, value: &str| normalize_setting(syntax, value.as_bytes());
        let words: Vec<&str> = value.split_whitespace().collect();
        let each = |syntax| {
            let all: Result<Vec<_>, _> = value.split(' ').map(|it| normalize(syntax, it)).collect();
            all.map(|it| it.join(" "))
        };
        let is_percentile = |it: &&str| it.parse().is_ok_and(|it: f64| (0.0..=100.0).contains(&it));
        match self {
            Self::Plain(syntax) => normalize(syntax, value),
            Self::YesOrNo => normalize(Syntax::Choice(&["yes", "no"]), value)
                .map_err(|_| "argument must be 'yes' or 'no'".into()),
            Self::Bytes(least) => {
                normalize(Syntax::Integer(least, i64::MAX), &normalize(Syntax::Memory, value)?)
            }
            Self::BytesOrPercent => match value.strip_suffix('%') {
                Some(percent) => normalize(Syntax::Integer(0, 100), percent).map(|it| it + "%"),
                None => Self::Bytes(0).parse(value),
            }
            .map_err(|_| "argument must be a memory or percent value".into()),
            Self::Words(_) if words.contains(&"save") && words.contains(&"nosave") => {
                Err("give either save or nosave".into())
            }
            Self::Words(known) => each(Syntax::Choice(known)),
            Self::SavePoints if RedisSettings::are_save_points(&words) => Ok(words.join(" ")),
            Self::SavePoints => Err("Invalid save parameters".into()),
            Self::Percentiles if words.iter().all(is_percentile) => Ok(words.join(" ")),
            Self::Percentiles => Err("Invalid latency-tracking-info-percentiles parameters".into()),
            Self::OomScores if words.len() == 3 => each(Syntax::Integer(-2000, 2000)),
            Self::OomScores => Err("wrong number of arguments".into()),
            Self::Restart => {
                Err("this needs a restart: change the file or the option, and restart the server"
                    .into())
            }
            Self::Protected => {
                Err("can't set protected config: change the file or the option, and restart".into())
            }
            Self::Immutable | Self::NoValue | Self::OfRow => {
                Err("can't set immutable config".into())
            }
        }
    }
}
