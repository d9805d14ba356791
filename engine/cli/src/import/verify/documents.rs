//! Compares JSON documents by value. Checksums would not do: after the same commands, servers
//! differ in the order of members, and in the notation and the last digits of numbers.

use std::collections::{BTreeMap, BTreeSet};

use piccolo_json::{Number, Type, Value};
use piccolo_schema::limits::VALUE_BYTES_MAX;

use crate::import::keys::BATCH_BYTES_TARGET;
use crate::import::source::documents;
use crate::transfer::error::ImportError;
use crate::transfer::remote::bulk;
use crate::transfer::remote::connection::RetryingConnection;

/// Redis does not always parse a number to the nearest double, and increments add up such errors.
const RELATIVE_ERROR_MAX: f64 = 1e-13;

/// The keys whose documents differ, or cannot be read.
pub(super) fn differing<'k>(
    source: &mut RetryingConnection,
    target: &mut RetryingConnection,
    keys: &[&'k [u8]],
) -> Result<BTreeSet<&'k [u8]>, ImportError> {
    let mut sizes = bulk::sizes(source, keys)?.into_iter().zip(bulk::sizes(target, keys)?);
    let (mut found, mut bytes) = (BTreeSet::new(), 0);
    let ends_batch = |_: &&[u8]| {
        let earlier = if bytes < BATCH_BYTES_TARGET { bytes } else { 0 };
        bytes = earlier + sizes.next().map_or(0, |(one, other)| one.max(other));
        bytes >= BATCH_BYTES_TARGET
    };
    for keys in keys.split_inclusive(ends_batch) {
        found.extend(differing_in_batch(source, target, keys)?);
    }
    Ok(found)
}

fn differing_in_batch<'k>(
    source: &mut RetryingConnection,
    target: &mut RetryingConnection,
    keys: &[&'k [u8]],
) -> Result<Vec<&'k [u8]>, ImportError> {
    let stored = documents::read(source, keys, VALUE_BYTES_MAX)?;
    let pairs = stored.into_iter().zip(documents::read(target, keys, VALUE_BYTES_MAX)?);
    let (keys, pairs): (Vec<&[u8]>, Vec<_>) =
        keys.iter().copied().zip(pairs).filter(|(_, (a, b))| a.is_err() || a != b).unzip();
    let printed = documents::read_printed(source, &keys, VALUE_BYTES_MAX)?;
    let verdicts = pairs.into_iter().zip(printed).map(|texts| match texts {
        ((Ok(stored), Ok(copy)), Ok(printed)) => {
            matches(copy.root(), stored.root(), printed.root())
        }
        _ => false,
    });
    Ok(keys.into_iter().zip(verdicts).filter(|(_, is_equal)| !is_equal).map(|it| it.0).collect())
}

/// Compares with the source's value, which is given as it is stored and as it is printed.
fn matches(copy: Value<'_>, stored: Value<'_>, printed: Value<'_>) -> bool {
    match (copy.value_type(), stored.value_type()) {
        _ if [stored, printed].map(Value::child_count) != [copy.child_count(); 2] => false,
        (Type::Array, Type::Array) => {
            let mut all = copy.children().zip(stored.children()).zip(printed.children());
            all.all(|((copy, stored), printed)| matches(copy, stored, printed))
        }
        (Type::Object, Type::Object) => {
            let copies: BTreeMap<_, _> = copy.members().collect();
            stored.members().zip(printed.children()).all(|((name, stored), printed)| {
                copies.get(&name).is_some_and(|copy| matches(*copy, stored, printed))
            })
        }
        (Type::Float, _) | (_, Type::Float) => is_close([copy, stored, printed]),
        _ => copy.text() == stored.text(),
    }
}

/// After `JSON.SET` with `FPHA`, Piccolo stores a number as rounded as Redis prints it.
fn is_close(numbers: [Value<'_>; 3]) -> bool {
    let [Some(copy), Some(stored), Some(printed)] =
        numbers.map(|it| it.as_number().map(Number::to_f64))
    else {
        return false;
    };
    (copy - stored).abs() <= (printed - stored).abs() + stored.abs() * RELATIVE_ERROR_MAX
}
