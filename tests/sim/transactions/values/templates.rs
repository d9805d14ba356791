//! The commands of the workload on values.
//!
//! | text | stands for |
//! |---|---|
//! | `@s0` | a key. The letter tells its type, and each operation shuffles the numbers 0 to 2. |
//! | `%` | a random number below 16 |
//! | `^` | the number of the key set |
//! | `~` | so many zeros that the command is too long to gather its sources |
//! | `;` | the end of a command within MULTI |

use crate::timeline::Timeline;

const KEYS_PER_TYPE: usize = 3;

/// Commands that use the same types of keys.
#[derive(Debug)]
pub(super) struct Family {
    /// The letters of those types.
    types: &'static str,
    /// Gives the keys values on both sides of the low thresholds.
    pub(super) setup: &'static str,
    pub(super) operations: &'static [&'static str],
}

pub(super) const SETS: Family = Family {
    types: "sz",
    setup: "SADD @s0 % %; SADD @s1 % % % % % % % %; SADD @s2 % % % % % % % % % % % % % % % % % %; \
        ZADD @z0 % %; ZADD @z1 % % % % % % % % % % % %; ZADD @z2 % % % % % % % % % % % % % % % %",
    operations: &[
        "SINTER @s0 @s1 @s2",
        "SINTERCARD 3 @s0 @s1 @s2 LIMIT %",
        "SDIFF @s0 @s1 @s2",
        "SUNION @s0 @s1 @s2",
        "SUNIONSTORE @s0 @s0 @s1",
        "SUNIONSTORE @s0 @s1 @s2",
        "SDIFFSTORE @s0 @s0 @s1",
        "ZUNIONSTORE @z0 3 @z0 @z1 @s2 WEIGHTS 1 2 3",
        "ZINTERSTORE @z0 2 @z1 @z2 AGGREGATE MAX",
        "ZINTERCARD 3 @z0 @z1 @z2",
        "ZUNIONSTORE @z0 2 @z0 @z1;",
        "ZDIFF 2 @z0 @s1 WITHSCORES",
        "ZRANGESTORE @z0 @z1 2.~ +inf BYSCORE",
        "COPY @z0 @z1 REPLACE; ZADD @z0 % %; COPY @z0 @z1 REPLACE;",
        "RENAME @s0 @s1",
        "ZREMRANGEBYRANK @z0 1 3",
        "ZADD @z0 % % % % % %; ZREMRANGEBYSCORE @z1 4 12;",
        "RENAMENX @z0 @z1",
        "COPY @s0 @s1 REPLACE; SREM @s1 %; RENAME @s1 @s2; COPY @s0 @s2 REPLACE; SADD @s2 %;",
    ],
};

pub(super) const LISTS: Family = Family {
    types: "lwx",
    setup: "RPUSH @l1 2 0; RPUSH @l2 % % % 1 % % % 0 % % % 2 % %; MSET @w0 % @w1 -% @w2 0.%; \
        XADD @x2 1-* field %",
    operations: &[
        "SORT @l0 BY @w* GET # GET @w*",
        "SORT @l0 LIMIT 0 4 GET @w* GET #",
        "SORT @l0 BY @w* DESC STORE @l1",
        "SORT @l0 DESC GET @w* STORE @l1",
        "SORT @l0 STORE @l1",
        "LMPOP 3 @l0 @l1 @l2 LEFT COUNT 2",
        "XREAD STREAMS @x0 @x1 @x2 0 0 0",
        "RENAME @x0 @x1",
        "COPY @l0 @l1 REPLACE",
        "RENAME @l0 @l1; LPUSH @l1 %; RENAME @l1 @l0; COPY @l0 @l1; RPOP @l1;",
    ],
};

pub(super) const HASHES: Family = Family {
    types: "h",
    setup: "HSET @h1 % %; HSET @h2 0 % 1 % 2 % 3 % 4 % 5 % 6 % 7 % % % % %; \
        HEXPIREAT @h2 9999999999 FIELDS 2 0 %",
    operations: &[
        "RENAME @h0 @h1",
        "COPY @h0 @h1 REPLACE",
        "COPY @h0 @h1 REPLACE; HSET @h1 % %; HEXPIREAT @h1 9999999999 FIELDS 1 %;",
        "HEXPIRETIME @h0 FIELDS 8 0 1 2 3 4 5 6 7",
    ],
};

pub(super) const STRINGS: Family = Family {
    types: "bp",
    setup: "SET @b0 %; SET @b1 %a%b%c%d%e; SET @b2 %f%g%h%i%j%k%l%m%n%o%p%q%r%s%t%u%v%w%x%y%z; \
        PFADD @p0 % %; PFADD @p1 % % % %",
    operations: &[
        "BITOP XOR @b0 @b0 @b1",
        "BITOP OR @b0 @b1 @b0",
        "BITOP AND @b0 @b1 @b2",
        "COPY @b0 @b1 REPLACE",
        "LCS @b0 @b1",
        "PFMERGE @p0 @p1 @p2",
        "BITOP XOR @b0 @b0 @b1; RENAME @b1 @b2; COPY @b2 @b0;",
        "BITOP NOT @b1 @b0; APPEND @b1 %; RENAME @b1 @b0;",
        "RENAME @b0 @b1; SETRANGE @b1 % x; COPY @b1 @b2 REPLACE; BITOP OR @b0 @b1 @b2;",
        "EVAL for\ti=0,%\tdo\tredis.call('SET',KEYS[1],i)end;redis.call('DEL',KEYS[2]);\
         local\told=redis.call('GET',KEYS[1]);redis.call('SET',KEYS[2],'%'..old) 2 @b0 @b1",
        "FUNCTION LOAD REPLACE #!lua\tname=library^\n\
         redis.register_function('f^',function(keys)return(redis.call('APPEND',keys[2],%))end);",
        "FCALL f^ 2 @b0 @b1",
    ],
};

/// JSON documents and Bloom filters.
pub(super) const MODULE_TYPES: Family = Family {
    types: "jf",
    setup: "JSON.SET @j0 $ {\"n\":%,\"a\":[]}; JSON.SET @j1 $ {\"n\":%,\"a\":[%,\"~\",%]}; \
        BF.RESERVE @f0 0.01 2; BF.MADD @f0 % % % %; BF.ADD @f1 %",
    operations: &[
        "JSON.MSET @j0 $.n % @j1 $.n %",
        "JSON.MGET @j0 @j1 @j2 $.n",
        "JSON.ARRAPPEND @j0 $.a %",
        "JSON.NUMINCRBY @j0 $.n %; JSON.DEL @j1 $.a[0]; BF.ADD @f2 %;",
        "RENAME @j0 @j1",
        "COPY @j0 @j1 REPLACE",
        "BF.MADD @f0 % % %",
        "COPY @f0 @f1 REPLACE",
    ],
};

/// The names of one key set.
#[derive(Debug)]
pub(super) struct Names<'a> {
    pub(super) number: usize,
    pub(super) tags: &'a [String],
}

impl Names<'_> {
    /// The commands of a template, and a read of each key that they name.
    pub(super) fn expand(&self, template: &str, time: &mut Timeline) -> (Vec<String>, Vec<String>) {
        let (first, step) = (time.random_below(KEYS_PER_TYPE), 1 + time.random_below(2));
        let (mut rest, mut text, mut reads) =
            (template.trim_end_matches(';').chars(), String::new(), Vec::new());
        while let Some(next) = rest.next() {
            match next {
                '%' => text += &time.random_below(16).to_string(),
                '^' => text += &self.number.to_string(),
                '~' => text += &"0".repeat(256),
                '@' => {
                    let letter = rest.next().expect("a type");
                    let index = rest.next().and_then(|it| it.to_digit(10));
                    let index = index.map(|it| (first + step * it as usize) % KEYS_PER_TYPE);
                    text += &self.key(letter, index);
                    reads.extend(index.map(|it| self.read(letter, it)));
                }
                _ => text.push(next),
            }
        }
        reads.sort_unstable();
        reads.dedup();
        (text.split("; ").map(str::to_owned).collect(), reads)
    }

    /// A read of every key.
    pub(super) fn reads(&self, family: &Family) -> Vec<String> {
        let of_type = |letter| (0..KEYS_PER_TYPE).map(move |index| self.read(letter, index));
        family.types.chars().flat_map(of_type).collect()
    }

    /// Without an index, the pattern for SORT. The keys of type `w` share a hashtag to match it.
    fn key(&self, letter: char, index: Option<usize>) -> String {
        let offset = index.filter(|_| letter != 'w').unwrap_or(KEYS_PER_TYPE);
        let tag = &self.tags[(self.number + offset) % self.tags.len()];
        let index = index.map_or("*".to_owned(), |it| it.to_string());
        format!("{{{tag}}}{}.{letter}{index}", self.number)
    }

    fn read(&self, letter: char, index: usize) -> String {
        let key = self.key(letter, Some(index));
        match letter {
            's' => format!("SMEMBERS {key}"),
            'z' => format!("ZRANGE {key} 0 -1 WITHSCORES"),
            'l' => format!("LRANGE {key} 0 -1"),
            'h' => format!("HMGET {key} 0 1 2 3 4 5 6 7 8 9 10 11 12 13 14 15"),
            'x' => format!("XRANGE {key} - +"),
            'p' => format!("PFCOUNT {key}"),
            'j' => format!("JSON.GET {key}"),
            'f' => format!("BF.MEXISTS {key} 0 1 2 3 4 5 6 7 8 9 10 11 12 13 14 15"),
            _ => format!("GET {key}"),
        }
    }
}
