//! Error replies of the stream commands, with the error texts of Redis where it has the error too.

/// Why a stream command is refused. Displays as the text of the error reply.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub(crate) enum BadStreamArgument {
    #[error("ERR Invalid stream ID specified as stream command argument")]
    InvalidId,
    /// An exclusive bound of a range has no id beyond it; holds which bound it is.
    #[error("ERR invalid {0} ID for the interval")]
    InvalidInterval(&'static str),
    #[error("ERR The ID specified in XADD must be greater than 0-0")]
    ZeroId,
    #[error("ERR The ID specified in XADD is equal or smaller than the target stream top item")]
    IdNotIncreasing,
    #[error("ERR The stream has exhausted the last possible ID, unable to add more items")]
    IdsExhausted,
    #[error("ERR The {0} argument must be >= 0.")]
    Negative(&'static str),
    /// Trimming was given more than one MAXLEN or MINID.
    #[error("ERR syntax error, MAXLEN and MINID options at the same time are not compatible")]
    TwoThresholds,
    #[error("ERR syntax error, XTRIM must be called with a trimming strategy")]
    NoThreshold,
    #[error("ERR syntax error, LIMIT cannot be used without {0}")]
    LimitWithout(&'static str),
    #[error("ERR entries_added must be positive")]
    NegativeEntriesAdded,
    #[error("ERR The ID specified in XSETID is smaller than {0}")]
    SetIdTooSmall(&'static str),
    #[error("ERR The entries_added specified in XSETID is smaller than the target stream length")]
    EntriesAddedTooSmall,

    #[error(
        "ERR Unbalanced '{0}' list of streams: for each stream key an ID or '{1}' must be \
         specified."
    )]
    UnbalancedKeysAndIds(&'static str, char),
    #[error("ERR The {0} option is only supported by XREADGROUP. You called XREAD instead.")]
    OnlyInXreadgroup(&'static str),
    #[error("ERR Missing GROUP option for XREADGROUP")]
    MissingGroupOption,
    /// XREADGROUP was given the id `$` or `+`, which only XREAD accepts.
    #[error(
        "ERR The {0} ID is meaningless in the context of XREADGROUP: you want to read the history \
         of this consumer by specifying a proper ID, or use the > ID to get new messages. The {0} \
         ID would just return an empty result set."
    )]
    LastIdInXreadgroup(char),
    /// XREAD was given the id `>`, which only XREADGROUP accepts.
    #[error(
        "ERR The > ID can be specified only when calling XREADGROUP using the GROUP <group> \
         <consumer> option."
    )]
    NewIdInXread,

    #[error("NOGROUP No such key '{key}' or consumer group '{group}'{context}")]
    NoKeyOrGroup { key: String, group: String, context: &'static str },
    #[error("NOGROUP No such consumer group '{group}' for key name '{key}'")]
    NoGroup { key: String, group: String },
    #[error("BUSYGROUP Consumer Group name already exists")]
    GroupExists,
    #[error(
        "ERR The XGROUP subcommand requires the key to exist. Note that for CREATE you may want \
         to use the MKSTREAM option to create an empty stream automatically."
    )]
    NoStream,
    #[error("ERR value for ENTRIESREAD must be positive or -1")]
    InvalidEntriesRead,
    #[error("ERR unknown subcommand or wrong number of arguments for '{0}'. Try {1} HELP.")]
    UnknownSubcommand(String, &'static str),
    #[error("ERR Invalid {0} argument for {1}")]
    InvalidArgument(&'static str, &'static str),
    #[error("ERR Unrecognized XCLAIM option '{0}'")]
    UnknownClaimOption(String),
    #[error("ERR COUNT must be > 0")]
    CountNotPositive,
    #[error("ERR {0} must be a positive integer")]
    NotPositive(&'static str),
    #[error("ERR The `numids` parameter must match the number of arguments")]
    TooFewIds,
    #[error("ERR IDS option is required")]
    MissingIds,

    #[error("ERR mode must be SILENT, FAIL, or FATAL")]
    InvalidNackMode,
    #[error("ERR Unrecognized XNACK option '{0}'")]
    UnknownNackOption(String),
    #[error("ERR number of IDs doesn't match numids")]
    TooFewNackIds,
    #[error("ERR too many IDs for one XNACK: release them in smaller batches")]
    TooManyNackIds,
    #[error("ERR syntax error, expected IDS keyword")]
    MissingNackIds,
    #[error("ERR Invalid RETRYCOUNT value, must be >= 0")]
    NegativeRetryCount,

    #[error("ERR syntax error, IDMP/IDMPAUTO specified multiple times")]
    TwoIdempotentIds,
    #[error("ERR syntax error, {0} requires a non-empty {1} ID")]
    EmptyOperand(&'static str, &'static str),
    #[error("ERR syntax error, IDMP/IDMPAUTO can be used only with auto-generated IDs")]
    IdempotentWithExplicitId,
    #[error("ERR {0} specified multiple times")]
    RepeatedSetting(&'static str),
    #[error("ERR {name} must be between 1 and {max} {unit}")]
    SettingOutOfRange { name: &'static str, max: i64, unit: &'static str },
    #[error("ERR At least one parameter must be specified")]
    NoSetting,

    #[error("ERR group and consumer names are limited to {0} bytes")]
    NameTooLong(usize),
    #[error("ERR the fields of a stream entry are limited to {0} bytes in total")]
    EntryTooLong(usize),
    #[error("ERR the reply is longer than {0} bytes: request fewer entries with COUNT")]
    ReplyTooLong(usize),
}

/// The start of a client's argument, to be quoted in an error message.
pub(crate) fn truncate_for_error(word: &[u8]) -> String {
    const BYTES_MAX: usize = 1024;
    String::from_utf8_lossy(&word[..word.len().min(BYTES_MAX)]).into_owned()
}
