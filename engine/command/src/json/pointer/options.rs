//! `[IFMATCH versions] [IFNONEMATCH versions] [IFJSON] [EX | PX | EXAT | PXAT time | PERSIST]`

use piccolo_resp::{Args, number};

use super::ONLY_DOCUMENT_OPTION;
use super::failure::Failure;
use crate::arguments::is_keyword;
use crate::bad_argument::BadArgument;
use crate::call::Call;
use crate::json::stored;
use crate::options::{Expiry, RawExpiry, merge_expiry, parse_time_option};

/// As many as the gateway accepts in a header.
const VERSIONS_MAX: usize = 64;

pub(super) struct Options {
    if_match: Option<Versions>,
    if_none_match: Option<Versions>,
    needs_document: bool,
    pub(super) expiry: Expiry,
}

enum Versions {
    /// `*`: the pointer names a value.
    Any,
    /// The key has one of these. So a version also guards the addition of a value.
    Listed(Vec<u64>),
}

impl Options {
    /// The options that follow a JSON argument.
    pub(super) fn parse(
        call: &Call<'_, '_, '_>,
        command: &'static str,
    ) -> Result<Self, BadArgument> {
        let (options, expiry) = Self::parse_from(call.args, 4)?;
        Ok(Self { expiry: expiry.validate(command, call.keyspace.now())?, ..options })
    }

    /// The options that follow the pointer of a command without an expiry.
    pub(super) fn parse_conditions(call: &Call<'_, '_, '_>) -> Result<Self, BadArgument> {
        match Self::parse_from(call.args, 3)? {
            (options, RawExpiry::Unspecified) => Ok(options),
            _ => Err(BadArgument::Syntax),
        }
    }

    pub(super) fn conditions_hold(&self, version: Option<u64>, has_value: bool) -> bool {
        let matches = |versions: &Versions| match versions {
            Versions::Any => has_value,
            Versions::Listed(listed) => version.is_some_and(|version| listed.contains(&version)),
        };
        self.if_match.as_ref().is_none_or(matches)
            && !self.if_none_match.as_ref().is_some_and(matches)
    }

    pub(super) fn check(&self, version: Option<u64>, has_value: bool) -> Result<(), Failure> {
        if self.conditions_hold(version, has_value) { Ok(()) } else { Err(Failure::unmet(version)) }
    }

    pub(super) fn check_type(&self, call: &mut Call<'_, '_, '_>) -> Result<(), BadArgument> {
        if self.needs_document {
            stored::read(call.keyspace, call.key)?;
        }
        Ok(())
    }

    fn parse_from<'a>(args: &Args<'a>, first: usize) -> Result<(Self, RawExpiry<'a>), BadArgument> {
        let (mut if_match, mut if_none_match, mut expiry) = (None, None, RawExpiry::Unspecified);
        let (mut words, mut needs_document) = (args.iter().skip(first), false);
        while let Some(word) = words.next() {
            if is_keyword(word, "ifmatch") && if_match.is_none() {
                if_match = Some(Versions::parse(words.next())?);
            } else if is_keyword(word, "ifnonematch") && if_none_match.is_none() {
                if_none_match = Some(Versions::parse(words.next())?);
            } else if is_keyword(word, ONLY_DOCUMENT_OPTION) {
                needs_document = true;
            } else if is_keyword(word, "persist") {
                expiry = merge_expiry(expiry, RawExpiry::Never)?;
            } else {
                expiry = merge_expiry(expiry, parse_time_option(word, words.next())?)?;
            }
        }
        Ok((Self { if_match, if_none_match, needs_document, expiry: Expiry::Unspecified }, expiry))
    }
}

impl Versions {
    fn parse(text: Option<&[u8]>) -> Result<Self, BadArgument> {
        match text.ok_or(BadArgument::Syntax)? {
            b"*" => Ok(Self::Any),
            b"" => Ok(Self::Listed(Vec::new())),
            list => {
                let versions = list.splitn(VERSIONS_MAX, |it| *it == b',').map(number::parse_u64);
                versions.collect::<Option<_>>().map(Self::Listed).ok_or(BadArgument::Syntax)
            }
        }
    }
}
