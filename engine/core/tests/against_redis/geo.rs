//! Random geo commands, compared with Valkey.

use crate::generate::Random;
use crate::grammar::Grammar;
use crate::redis::{Redis, words};
use crate::{Words, exact};

/// `@` stands for a position in the seed's region, and `#` for a length in kilometers that suits
/// the region.
const RULES: &str = "step: <geo> | <geo> | <search> | <search> | <store> | <wrong> | <other>
geo: GEOADD <key> @ <member> | GEOADD <key> <flag> <flag> @ <member> @ <member> | <search>
    | GEOPOS <key> <member> <member> | GEOHASH <key> <member> <member>
    | GEODIST <key> <member> <member> | GEODIST <key> <member> <member> <unit>
search: GEOSEARCH <key> <area> | GEOSEARCH <key> <option> <area> <option> <option>
    | <radius> <option> | GEORADIUS_RO <key> @ # <unit> <option> <option>
    | GEORADIUSBYMEMBER_RO <key> <member> # <unit> <option> | GEOSEARCH <key> <area> <option>
radius: GEORADIUS <key> @ # <unit> | GEORADIUSBYMEMBER <key> <member> # <unit>
store: <storing>~ZRANGE to 0 -1~ZRANGE {t}to 0 -1~GEOPOS to m1 m2 m3~ZCOUNT {t}to 0 #
storing: GEOSEARCHSTORE <to> <key> <area> | GEOSEARCHSTORE <to> <key> <area> STOREDIST <option>
    | <radius> STORE <to> | <radius> <option> storedist <to> | <radius> STOREDIST <to> STORE <to>
area: <from> BYRADIUS # <unit> | bybox # # <unit> <from> | BYPOLYGON 3 @ @ @
    | BYPOLYGON 5 @ @ @ @ @ | <from> BYRADIUS # km
from: FROMLONLAT @ | FROMMEMBER <member>
option: ASC | desc | WITHDIST | WITHCOORD | WITHHASH | COUNT <digit> | COUNT 1<digit> ANY
wrong: <geo> <odd> | <search> <area> | <search> <from> | <search> STORE to | <search> COUNT <odd>
    | GEOSEARCH <key> <from> ASC ASC ASC | geoSearch <key> BYBOX <odd> <odd> <unit> ASC
    | GEORADIUS <key> <odd> <odd> <odd> m | GEORADIUSBYMEMBER <key> <member> <odd> <unit>
    | GEOSEARCH <key> BYPOLYGON <odd> @ @ 1 | GEOADD <key> NX NX CH | GEOADD <key> @ a 181 <odd> b
other: MULTI~<geo>~<storing>~EXEC | EVAL return(redis.pcall(unpack(ARGV))) 0 <storing>
    | COMMAND GETKEYS <radius> STOREDIST to | GEOPOS <key> | SET <to> v
    | ZADD odd <score> m~GEOPOS odd m
    | GEOADD edge <edge> m~GEOPOS edge m~GEOHASH edge m~GEORADIUS edge <edge> # km WITHHASH
edge: 180 0 | -180 0 | 0 85.05112878 | 0 -85.05112878 | 180 85.05112878 | 0 0
score: 0 | 1.5 | -1 | 1e17 | -1e15
key: {t}small | {t}small | {t}small | {t}large | {t}large | {t}large | {t}none | {t}string
to: {t}to | to | store
member: m<digit> | m1<digit> | m<digit><digit>
digit: 0 | 1 | 2 | 3 | 4 | 5 | 6 | 7 | 8 | 9
flag: NX | xx | CH | ch | GT
unit: km | km | km | km | KM | mi | m | ft | yd
odd: x | -1 | 0 | 3 | 86 | inf | nan | 1e400 | ANY | STOREDIST | 4294967296";

#[test]
#[ignore = "needs Valkey"]
fn random_geo_commands_give_the_replies_and_events_of_valkey() {
    exact::compare(&Redis::valkey("geo"), 25, commands);
}

fn commands(seed: u64) -> Vec<Words> {
    let (grammar, random) = (Grammar::new(RULES), &mut Random(seed));
    let fill =
        |key, count| (0..count).fold(format!("GEOADD {key}"), |all, at| format!("{all} @ m{at}"));
    let mut steps = vec![fill("{t}small", 20), fill("{t}large", 200), "SET {t}string v".into()];
    steps.extend((0..200).map(|_| grammar.generate("step", random)));
    let lines = steps.iter().flat_map(|step| step.lines());
    lines.map(|line| words(fill_in_numbers(line, seed as usize, random).split(' '))).collect()
}

fn fill_in_numbers(line: &str, seed: usize, random: &mut Random) -> String {
    let (longitude, latitude): (f64, f64) =
        [(13.4, 52.5), (0.0, 0.0), (180.0, -17.0), (-70.0, 82.0), (100.0, -67.0)][seed % 5];
    let degrees: f64 = [0.01, 0.3, 3.0, 30.0, 180.0][seed / 5 % 5];
    // Valkey's result is undefined if a polygon's centroid is beyond the greatest latitude.
    let latitude_max = if degrees > 3.0 && line.contains("BYPOLYGON") { 60.0 } else { 85.0 };
    let [south, north] =
        [-degrees, degrees].map(|it| (latitude + it).clamp(-latitude_max, latitude_max));
    let mut between =
        |min: f64, max: f64| min + (max - min) * random.below(1 << 30) as f64 / 1.074e9;
    let fill_in = |word: &str| match word {
        "@" => {
            let east = (longitude + between(-degrees, degrees) + 540.0) % 360.0 - 180.0;
            format!("{east} {}", between(south, north))
        }
        "#" => between(0.0, 130.0 * degrees).to_string(),
        word => word.to_owned(),
    };
    line.split(' ').map(fill_in).collect::<Vec<_>>().join(" ")
}
