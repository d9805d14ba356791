//! The modules of Redis 8 whose commands are built in. Libraries look for their names before they
//! use the commands.

use piccolo_resp::Reply;

use crate::group::Group;

/// The version of the modules whose behavior the commands have: 8.8.0.
const VERSION: i64 = 80_800;

pub(crate) const MODULES: &[Module] = &[
    Module { name: "ReJSON", prefix: b"json.", group: Group::Json },
    Module { name: "bf", prefix: b"bf.", group: Group::Bloom },
];

pub(crate) struct Module {
    pub(crate) name: &'static str,
    /// How the names of its commands start.
    pub(crate) prefix: &'static [u8],
    pub(crate) group: Group,
}

/// Writes the reply of MODULE LIST, which is also a part of that of HELLO.
pub fn write_list(reply: &mut Reply<'_>) {
    reply.array(MODULES.len());
    for module in MODULES {
        reply.map(4);
        reply.field("name").bulk(module.name.as_bytes());
        reply.field("ver").integer(VERSION);
        reply.field("path").bulk(b"");
        reply.field("args").array(0);
    }
}

/// The value of each `module` line of INFO.
pub fn info_values() -> impl Iterator<Item = String> {
    MODULES.iter().map(|Module { name, .. }| {
        format!("name={name},ver={VERSION},api=1,filters=0,usedby=[],using=[],options=[]")
    })
}
