//! Collection tests that Redis 7.0 cannot verify: features of 7.2, Piccolo's limits, randomness.

use std::collections::BTreeSet;

use piccolo_schema::time::UnixMillis;

use crate::ours::Node;
use crate::parsed_reply::ParsedReply;
use crate::redis::words;

pub(crate) struct Client(pub(crate) Node);

impl Client {
    pub(crate) fn new() -> Self {
        Self(Node::start(UnixMillis(1)))
    }

    /// Sends a command and returns the reply as one line.
    pub(crate) fn send(&mut self, line: &str) -> String {
        let reply = self.0.send(&words(line.split(' ')));
        String::from_utf8_lossy(&reply).trim_end().replace("\r\n", " ")
    }

    fn texts(&mut self, line: &str) -> Vec<String> {
        let texts = ParsedReply::new(&self.0.send(&words(line.split(' ')))).texts;
        texts.iter().map(|text| String::from_utf8_lossy(text).into_owned()).collect()
    }

    /// Sends `head` followed by `form` once for each number, with `#` replaced by the number.
    fn send_many(&mut self, head: &str, form: &str, numbers: std::ops::Range<usize>) -> String {
        let tail: Vec<_> = numbers.map(|number| form.replace('#', &number.to_string())).collect();
        self.send(&format!("{head} {}", tail.join(" ")))
    }
}

#[test]
fn ranks_come_with_scores_and_scores_in_few_digits() {
    let mut client = Client::new();
    for (line, reply) in [
        ("ZADD z 0.1 a 1e21 b", ":2"),
        ("ZRANK z a WITHSCORE", "*2 :0 $3 0.1"),
        ("ZREVRANK z b withscore", "*2 :0 $5 1e+21"),
        ("ZRANK z c WITHSCORE", "*-1"),
        ("ZRANK z a WITHSCORES", "-ERR syntax error"),
        ("ZRANK z a WITHSCORE x", "-ERR wrong number of arguments for 'zrank' command"),
        ("EVAL return(redis.call('rpush','l',0.1,1e18,-0)) 1 l", ":3"),
        ("LRANGE l 0 -1", "*3 $3 0.1 $19 1000000000000000000 $1 0"),
    ] {
        assert_eq!(client.send(line), reply, "{line}");
    }
}

#[test]
fn oversized_replies_are_refused() {
    let (mut client, long) = (Client::new(), "x".repeat(1 << 20));
    client.send(&format!("HSET h f {long}"));
    client.send("SADD s a");
    assert!(client.send("SRANDMEMBER s -4611686018427387904").contains("at most 1000000"));
    assert!(client.send("HRANDFIELD h -513 WITHVALUES").contains("HSCAN"));
    assert!(client.send_many("HMGET h", "f", 0..513).contains("longer than 536870912"));
    let script = "EVAL return(redis.call('hmget','h',unpack(ARGV))) 1 h";
    assert!(client.send_many(script, "f", 0..65).contains("longer than 67108864"));
}

/// If forwarded from another node, such a reply would be lost, and the popped elements with it.
#[test]
#[ignore = "needs more time than `cargo test` has"]
fn a_pop_that_is_too_long_takes_nothing() {
    let mut client = Client::new();
    for (fill, pop, len) in [
        ("RPUSH k", "LPOP", "LLEN k"),
        ("SADD k", "SPOP", "SCARD k"),
        ("ZADD k 1", "ZPOPMAX", "ZCARD k"),
    ] {
        for byte in 0..5 {
            client.0.send(&[words(fill.split(' ')), vec![vec![byte; 13 << 20]]].concat());
        }
        assert!(client.send(&format!("{pop} k 5")).contains("nothing was popped"), "{pop}");
        assert_eq!(client.send(len), ":5");
        for line in ["MULTI", &format!("{pop} k 4"), &format!("{pop} k")] {
            client.send(line);
        }
        client.0.send(&words(["EXEC"]));
        assert_eq!(client.send(len), ":1", "those of a transaction count together");
        client.send("DEL k");
    }
}

#[test]
fn a_scan_returns_all_existing_elements_while_the_collection_grows() {
    for (fill, form, scan) in
        [("HSET k", "m# 1", "HSCAN"), ("SADD k", "m#", "SSCAN"), ("ZADD k", "# m#", "ZSCAN")]
    {
        let (mut client, mut seen, mut cursor) = (Client::new(), BTreeSet::new(), "0".to_owned());
        client.send_many(fill, form, 0..1000);
        for next in (1000..).step_by(10) {
            let mut page = client.texts(&format!("{scan} k {cursor} COUNT 50"));
            assert!(page.len() < 500, "{scan} goes in steps");
            cursor = page.remove(0);
            seen.extend(page);
            client.send_many(fill, form, next..next + 10);
            if cursor == "0" {
                break;
            }
        }
        assert!((0..1000).all(|number| seen.contains(&format!("m{number}"))), "{scan}");
    }
}

/// The clock does not advance here, as in a script.
#[test]
fn random_members_are_about_uniform() {
    let mut client = Client::new();
    client.send_many("SADD s", "#", 0..10);
    let in_script = |draw| {
        format!(
            "EVAL local\tt={{}}for\ti=1,1000\tdo\tt[i]=redis.call('{draw}','s')\
                 redis.call('sadd','s',t[i])end\treturn(t) 1 s"
        )
    };
    for (line, times) in [
        ("SRANDMEMBER s", 1000),
        ("SRANDMEMBER s 4", 250),
        ("SRANDMEMBER s -1000", 1),
        (&in_script("srandmember"), 1),
        (&in_script("spop"), 1),
    ] {
        let drawn: Vec<_> = (0..times).flat_map(|_| client.texts(line)).collect();
        for member in (0..10).map(|number| number.to_string()) {
            let count = drawn.iter().filter(|it| **it == member).count();
            assert!((50..=150).contains(&count), "{line}: {member} came {count} times");
        }
    }
}
