//! Upstash returns the nested matches of a JSONPath with `..` first, and Redis the outer ones.

use std::borrow::Cow;
use std::ops::Range;

/// Makes a node return the matches of a command's paths in Upstash's order.
pub(super) fn request_postorder(args: &mut [Cow<'_, [u8]>]) {
    let indices = path_indices(&args[0], args.len());
    for path in args.get_mut(indices).unwrap_or_default() {
        if matches!(**path, [b'$', b'.' | b'[', ..]) && path.windows(2).any(|it| it == b"..") {
            *path = [b"postorder ", &**path].concat().into();
        }
    }
}

/// The arguments that can be paths, if the command's reply has a result for each match.
fn path_indices(name: &[u8], arg_count: usize) -> Range<usize> {
    let operation = match name.split_at_checked("json.".len()) {
        Some((prefix, rest)) if prefix.eq_ignore_ascii_case(b"json.") => rest.to_ascii_lowercase(),
        _ => return 0..0,
    };
    match &operation[..] {
        b"get" => 2..arg_count,
        b"mget" => arg_count - 1..arg_count,
        b"arrappend" | b"arrindex" | b"arrinsert" | b"arrlen" | b"arrpop" | b"arrtrim"
        | b"numincrby" | b"nummultby" | b"objkeys" | b"objlen" | b"resp" | b"strappend"
        | b"strlen" | b"toggle" | b"type" => 2..3,
        _ => 0..0,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_paths_with_descendants_are_changed() {
        for expected in [
            "JSON.GET|$..key|postorder $..a|$.a|..a|postorder $[0]..b",
            "json.mget|$..key|$..key|postorder $..a",
            "JSON.OBJLEN|$..key|postorder $..a",
            "JSON.DEL|key|$..a",
            "JSON.GET",
            "JSON.TYPE|key",
            "MGET|key|$..a",
        ] {
            let given = expected.replace("postorder ", "");
            let mut args: Vec<_> = given.split('|').map(|it| it.as_bytes().into()).collect();
            request_postorder(&mut args);
            assert_eq!(args.join(&b'|'), expected.as_bytes());
        }
    }
}
