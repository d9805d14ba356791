//! Handlers that several collection types share, such as HLEN, LLEN, SCARD and ZCARD.

use piccolo_store::collection::Kind;

use super::reply_format::ReplyFormat;
use crate::call::{Call, Outcome};

/// `key`
pub(super) fn len(call: &mut Call<'_, '_, '_>, kind: Kind) -> Outcome {
    call.reply.count(call.keyspace.collection(call.key, kind)?.len());
    Ok(())
}

/// `key`
pub(super) fn get_all(call: &mut Call<'_, '_, '_>, kind: Kind, format: ReplyFormat) -> Outcome {
    format.write(call.keyspace.collection(call.key, kind)?.iter(), call.reply)
}

/// `key name`
pub(super) fn contains(call: &mut Call<'_, '_, '_>, kind: Kind) -> Outcome {
    let found = call.keyspace.collection(call.key, kind)?.get(call.args.get(2));
    call.reply.integer(found.is_some().into());
    Ok(())
}

/// `key name [name ...]`
pub(super) fn remove(call: &mut Call<'_, '_, '_>, kind: Kind) -> Outcome {
    let names = call.args.iter().skip(2);
    let removed = call
        .keyspace
        .alter(call.key, kind, |editor| names.filter(|name| editor.remove(name)).count())?;
    call.reply.count(removed);
    Ok(())
}
