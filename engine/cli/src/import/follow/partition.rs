//! Spreads writes over several connections. A command with keys in several slots stalls its
//! pipeline for several round trips, but only the writes that share its keys need to wait.

use std::collections::BTreeMap;

use piccolo_resp::number;

use super::translate::Write;

/// The number of connections, and so of concurrent transactions.
const PIPELINES_MAX: usize = 32;

/// Splits the writes into rounds that must run in order. A write with unknown keys runs alone.
pub(super) fn rounds(writes: &[Write]) -> impl Iterator<Item = &[Write]> {
    writes.chunk_by(|one, next| keys(one).is_some() && keys(next).is_some())
}

/// Splits a round into pipelines that have no key name in common. Each keeps its order.
pub(super) fn pipelines(round: &[Write]) -> Vec<Vec<&Write>> {
    let keys: Vec<_> = round.iter().map(|write| keys(write).unwrap_or_default()).collect();
    // Union-find over the multi-key writes.
    let (mut parents, mut set_by_key) = (Vec::new(), BTreeMap::new());
    for keys in keys.iter().filter(|keys| keys.len() > 1) {
        let set = parents.len();
        parents.push(set);
        for earlier in keys.iter().filter_map(|key| set_by_key.insert(*key, set)) {
            let root = find_root(&mut parents, earlier);
            parents[root] = set;
        }
    }
    let mut pipelines = vec![Vec::new(); PIPELINES_MAX];
    for (write, keys) in round.iter().zip(&keys) {
        let set = keys.first().and_then(|key| set_by_key.get(key));
        let at = set.map_or(0, |set| 1 + find_root(&mut parents, *set) % (PIPELINES_MAX - 1));
        pipelines[at].push(write);
    }
    pipelines.retain(|pipeline| !pipeline.is_empty());
    pipelines
}

fn find_root(parents: &mut [usize], mut set: usize) -> usize {
    while parents[set] != set {
        parents[set] = parents[parents[set]];
        set = parents[set];
    }
    set
}

/// The keys that a write reads or changes; `None` unless they are certain.
fn keys(write @ Write { words, .. }: &Write) -> Option<Vec<&Vec<u8>>> {
    let count = |at: usize| Some(number::parse_u64(words.get(at)?)? as usize);
    let has = |option: &[u8]| words.iter().any(|word| word.eq_ignore_ascii_case(option));
    let from = |at| words.iter().skip(at);
    Some(match str::from_utf8(&words[0]).ok()? {
        "APPEND" | "BITFIELD" | "DECR" | "DECRBY" | "GEOADD" | "HDEL" | "HGETDEL" | "HINCRBY"
        | "HMSET" | "HPERSIST" | "HPEXPIREAT" | "HSET" | "HSETEX" | "HSETNX" | "INCR"
        | "INCRBY" | "LINSERT" | "LPOP" | "LPUSH" | "LPUSHX" | "LREM" | "LSET" | "LTRIM"
        | "MOVE" | "PERSIST" | "PEXPIREAT" | "PFADD" | "RESTORE" | "RPOP" | "RPUSH" | "RPUSHX"
        | "SADD" | "SET" | "SETBIT" | "SETNX" | "SETRANGE" | "SREM" | "XACK" | "XACKDEL"
        | "XADD" | "XCLAIM" | "XDEL" | "XDELEX" | "XNACK" | "XSETID" | "XTRIM" | "ZADD"
        | "ZINCRBY" | "ZPOPMAX" | "ZPOPMIN" | "ZREM" | "ZREMRANGEBYLEX" | "ZREMRANGEBYRANK"
        | "ZREMRANGEBYSCORE" => {
            vec![words.get(1)?]
        }
        "JSON.MSET" => from(1).step_by(3).collect(),
        // Masters replicate the effects of scripts, so this is a script of `modules`.
        "EVAL" => vec![words.get(3)?],
        "XGROUP" => vec![words.get(2)?],
        "COPY" | "GEOSEARCHSTORE" | "LMOVE" | "RENAME" | "RENAMENX" | "RPOPLPUSH" | "SMOVE"
        | "ZRANGESTORE" => from(1).take(2).collect(),
        "DEL" | "PFCOUNT" | "PFMERGE" | "SDIFFSTORE" | "SINTERSTORE" | "SUNIONSTORE" | "UNLINK" => {
            from(1).collect()
        }
        "BITOP" => from(2).collect(),
        "MSET" | "MSETNX" => from(1).step_by(2).collect(),
        "MSETEX" => from(2).step_by(2).take(count(1)?).collect(),
        "ZDIFFSTORE" | "ZINTERSTORE" | "ZUNIONSTORE" => {
            from(3).take(count(2)?).chain(words.get(1)).collect()
        }
        "SORT" if !has(b"BY") && !has(b"GET") => {
            let stores = words.windows(2).filter(|pair| pair[0].eq_ignore_ascii_case(b"STORE"));
            stores.map(|pair| &pair[1]).chain(words.get(1)).collect()
        }
        _ if write.is_for_module_type() => vec![words.get(1)?],
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn writes(lines: &str) -> Vec<Write> {
        let words = |line: &str| line.split(' ').map(Vec::from).collect();
        lines.split(';').map(|line| Write { database: 0, words: words(line) }).collect()
    }

    #[test]
    fn writes_that_are_connected_by_keys_stay_in_one_pipeline() {
        let round = writes("INCR a;INCR z;COPY a b;COPY x y;COPY c d;BITOP OR c b;INCR d");
        let text = |pipeline: Vec<&Write>| {
            let lines: Vec<_> = pipeline.iter().map(|write| write.words.join(&b' ')).collect();
            String::from_utf8(lines.join(&b';')).unwrap()
        };
        let found: Vec<_> = pipelines(&round).into_iter().map(text).collect();
        assert_eq!(found, ["INCR z", "COPY x y", "INCR a;COPY a b;COPY c d;BITOP OR c b;INCR d"]);
    }

    #[test]
    fn a_write_to_several_documents_stays_in_order_with_the_writes_to_each() {
        let round = writes("JSON.SET a $ 1;JSON.MSET a $ z b $ 2;JSON.DEL b;BF.INSERT z ITEMS a");
        assert_eq!(pipelines(&round).iter().map(Vec::len).collect::<Vec<_>>(), [1, 3]);
    }

    #[test]
    fn a_write_with_unknown_keys_runs_alone() {
        let all = writes("INCR a;SORT l STORE m;SORT l BY * STORE m;NEW a;INCR a;INCR b");
        assert_eq!(rounds(&all).map(<[_]>::len).collect::<Vec<_>>(), [2, 1, 1, 2]);
    }
}
