//! Random scripts and transactions, whose results depend only on the order in which they run.

use rand::rngs::Xoshiro256PlusPlus;
use rand::{RngExt, SeedableRng};

use super::{Pipeline, eval, multi};

/// A key's name is the letter of its usual type, and a number below this one.
pub(super) const KEYS_PER_TYPE: usize = 4;
pub(super) const TYPES: [&str; 5] = ["c", "l", "h", "s", "z"];

/// `show` adds a reply to the result. `use` also mixes it into `n`, on which later calls depend.
const PRELUDE: &str = "local result, n = {}, tonumber(ARGV[1])
local function text(reply)
  if type(reply) ~= 'table' then return type(reply) .. ':' .. tostring(reply) end
  local parts = {}
  for name, item in pairs(reply) do table.insert(parts, name .. '=' .. text(item)) end
  table.sort(parts)
  return '{' .. table.concat(parts, ',') .. '}'
end
local function sorted(reply) table.sort(reply) return reply end
local function show(reply) table.insert(result, text(reply)) end
local function use(reply)
  show(reply)
  for letter in string.gmatch(result[#result], '.') do n = (n * 31 + letter:byte()) % 1009 end
end";

/// `$l` is a list, and so on. `#` is a small number, and `@` a time in the far future.
const COMMANDS: &str = "GET $c; INCR $c; INCRBY $c #; SET $c #; SET $c # NX GET; GETDEL $c; \
    SET $c # EXAT @; MGET $c $c $c; MSET $c # $c #; EXPIREAT $h @; EXPIREAT $l @; EXPIRE $s 0; \
    EXPIRETIME $c; EXPIRETIME $l; PERSIST $h; RPUSH $l #; RPUSH $l # #; LPUSH $l #; LPOP $l; \
    RPOP $l 2; LLEN $l; LRANGE $l 0 -1; LREM $l 1 #; LSET $l 0 #; HSET $h # #; HGET $h #; \
    HINCRBY $h # 1; HDEL $h #; HMGET $h # #; SADD $s # #; SREM $s #; SISMEMBER $s #; \
    ZADD $z # #; ZINCRBY $z 1.5 #; ZSCORE $z #; ZPOPMIN $z; ZRANGE $z 0 -1 WITHSCORES; DEL $l; \
    DEL $c $l $z; EXISTS $h $s $l; TYPE $z; LMOVE $l $l LEFT RIGHT; LMOVE $l $l RIGHT RIGHT; \
    RPOPLPUSH $l $l; SMOVE $s $s #; MSETNX $c # $c #; LMPOP 2 $l $l LEFT; XREAD STREAMS x y 0 0";
/// The sources of COPY and SUNIONSTORE count as hits and misses only across slots.
const TRANSFERS: &str = "RENAME $l $l; RENAME $c $c; COPY $h $h REPLACE; SUNIONSTORE $s $s $s";
const UNORDERED_COMMANDS: &str = "SMEMBERS $s; HKEYS $h; KEYS [chs]?; KEYS [lz]?";

pub(super) struct Programs {
    rng: Xoshiro256PlusPlus,
    pub(super) has_transfers: bool,
    /// Each operation pushes its id to the list `order`.
    records_order: bool,
    /// Scripts run repeatedly, so that their guesses come from earlier replies.
    sources: Vec<String>,
}

impl Programs {
    pub(super) fn new(seed: u64, has_transfers: bool) -> Self {
        Self {
            rng: Xoshiro256PlusPlus::seed_from_u64(seed),
            has_transfers,
            records_order: true,
            sources: Vec::new(),
        }
    }

    pub(super) fn replace_scripts(&mut self, records_order: bool) {
        self.records_order = records_order;
        self.sources = (0..4).map(|_| self.source()).collect();
    }

    /// A script or transaction.
    pub(super) fn operation(&mut self, id: usize) -> Pipeline {
        match self.below(10) {
            0 | 1 => self.transaction(id),
            2 => multi([self.command(), self.script(id), self.command()]),
            _ => vec![self.script(id)],
        }
    }

    pub(super) fn transaction(&mut self, id: usize) -> Pipeline {
        let mut commands: Vec<_> = (0..=self.below(4)).map(|_| self.command()).collect();
        if self.records_order {
            commands.insert(self.below(2), format!("RPUSH order {id}"));
        }
        commands.extend((self.below(4) == 0).then(|| format!("PUBLISH news {id}")));
        multi(commands)
    }

    /// Replaces the placeholders in one of the templates.
    pub(super) fn expand(&mut self, templates: &str) -> String {
        let words = self.pick(templates).split(' ').map(|word| match self.placeholder(word) {
            Some((prefix, count)) => format!("{prefix}{}", self.below(count)),
            None => word.to_owned(),
        });
        words.collect::<Vec<_>>().join(" ")
    }

    pub(super) fn below(&mut self, count: usize) -> usize {
        self.rng.random_range(0..count)
    }

    fn pick<'a>(&mut self, choices: &'a str) -> &'a str {
        let choices: Vec<_> = choices.split("; ").collect();
        choices[self.below(choices.len())]
    }

    /// The start of the argument, and the count of numbers that can follow it.
    fn placeholder<'a>(&mut self, word: &'a str) -> Option<(&'a str, usize)> {
        match word {
            "#" => Some(("", 6)),
            "@" => Some(("200000000", 10)),
            _ => {
                let (usual, any) = (word.strip_prefix('$')?, TYPES[self.below(TYPES.len())]);
                Some((if self.below(60) == 0 { any } else { usual }, KEYS_PER_TYPE))
            }
        }
    }

    fn templates(&mut self) -> &'static str {
        match self.below(80) {
            0 => "PUBLISH news #",
            1..6 if self.has_transfers => TRANSFERS,
            _ => COMMANDS,
        }
    }

    fn command(&mut self) -> String {
        let templates = self.templates();
        self.expand(templates)
    }

    fn script(&mut self, id: usize) -> String {
        let keys = self.expand("2 order $l; 2 order $l; 3 $c order $z; 2 $c $h; 1 order; 0");
        let at = self.below(self.sources.len());
        eval(&self.sources[at], &format!("{keys} {id}"))
    }

    fn source(&mut self) -> String {
        // Nothing may end the script before it has recorded its place in the order.
        let first = self.arguments(COMMANDS);
        let first = self.pick("; ; use(redis.pcall(?))").replace('?', &first);
        let body = [self.block(2), self.block(1)].join("\n");
        let record = if self.records_order { "redis.call('RPUSH', 'order', ARGV[1])" } else { "" };
        format!("{PRELUDE}\n{first}\n{record}\n{body}\nreturn result")
    }

    fn block(&mut self, depth: usize) -> String {
        (0..=self.below(3)).map(|_| self.statement(depth)).collect::<Vec<_>>().join("\n")
    }

    fn statement(&mut self, depth: usize) -> String {
        let function = self.pick("redis.call; redis.pcall; redis.pcall");
        let templates = self.templates();
        match self.below(if depth == 0 { 24 } else { 30 }) {
            0..8 => format!("use({function}({}))", self.arguments(templates)),
            8..14 => format!("show({function}({}))", self.arguments(templates)),
            14..20 => format!("{function}({})", self.arguments(templates)),
            20 => format!("use(sorted({function}({})))", self.arguments(UNORDERED_COMMANDS)),
            21 => "redis.call('PUBLISH', 'news', ARGV[1] .. ':' .. n)".to_owned(),
            22 => "redis.setresp(2 + n % 2)".to_owned(),
            23 => {
                let end =
                    self.pick("error('at' .. n); return {err = 'E' .. n}; return {double = n}");
                format!("if n % 3 == 0 then {end} end")
            }
            24..27 => {
                let [first, second] = [(); 2].map(|()| self.block(depth - 1));
                format!("if n % 2 == 0 then\n{first}\nelse\n{second}\nend")
            }
            27 | 28 => format!("for _ = 1, n % 4 do\n{}\nend", self.block(depth - 1)),
            _ => format!("use((pcall(function()\n{}\nend)))", self.block(depth - 1)),
        }
    }

    /// The arguments of a call, in Lua.
    fn arguments(&mut self, templates: &str) -> String {
        let words = self.pick(templates).split(' ').map(|word| match self.placeholder(word) {
            Some((prefix, count)) => {
                let variable = self.pick("n; ARGV[1]; 0");
                format!("'{prefix}' .. ({variable} + {}) % {count}", self.below(count))
            }
            None => format!("'{word}'"),
        });
        words.collect::<Vec<_>>().join(", ")
    }
}
