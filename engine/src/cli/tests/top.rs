use piccolo_admin_api::status::NodeLoad;
use piccolo_cli::Output;
use piccolo_cli::top::{TopFlags, run};

use super::{node, query_flags, shown, unreplicated};

#[test]
fn each_node_has_a_line_whether_it_reports_its_load_or_not() {
    let mut status = unreplicated();
    let load =
        NodeLoad { commands_per_second: 900, p50_micros: 40, p99_micros: 2500, connections: 7 };
    status.nodes[0].load = Some(load);
    let (address, _handle, _requests) = node(status);
    let top = |output, in_place, count| {
        let flags =
            TopFlags { ask: query_flags(&address, output), interval: 0, count: Some(count) };
        shown(|out| run(&flags, in_place, out))
    };
    assert_eq!(
        top(Output::Table, false, 1),
        "OK: all is well\n\ntotal  900 ops/s, 20 keys, as anna sees it\nmoves  none in \
         progress\n\nNODE  STATE  OPS/S  P50    P99     CLIENTS  KEYS  MEMORY\n\
         anna  alive  900    40 us  2.5 ms  7        10    3.0 MiB\n\
         ben   alive  -      -      -       -        10    3.0 MiB\n\n\
         no reads, 0 evictions/s, 0 errors/s (no report from ben)\n\n"
    );
    let (clear_screen, home) = ("\x1b[2J", "\x1b[H");
    let screens = top(Output::Table, true, 3);
    assert_eq!([clear_screen, home].map(|code| screens.matches(code).count()), [1, 3]);
    assert_eq!(top(Output::Json, true, 2).lines().count(), 2);
}
