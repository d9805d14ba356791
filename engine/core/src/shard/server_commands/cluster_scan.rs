//! CLUSTERSCAN: the SCAN of the client port, for clients of the cluster port. They route a call by
//! its cursor, and any node can answer it.

use piccolo_command::sweep::ScanOptions;
use piccolo_resp::{Args, number};
use piccolo_schema::ids::Slot;

use super::cluster::CLUSTER_DISABLED_ERROR;
use super::dispatch::ServerCommandCall;
use crate::shard::clients::session::ListenerKind;
use crate::shard::context::Context;
use crate::shard::features::keyspace::sweep::dispatch::sweep_settings;
use crate::shard::features::keyspace::sweep::{Sweep, SweepKind};

impl ServerCommandCall<'_> {
    /// Returns false if the command must wait for earlier ones.
    pub(super) fn cluster_scan(&mut self, args: &Args<'_>) -> bool {
        let Some(session) = self.session().filter(|it| it.listener_kind == ListenerKind::Cluster)
        else {
            return self.refuse(CLUSTER_DISABLED_ERROR);
        };
        match parse(&self.env.context, args) {
            Ok((page, slot)) => {
                let only_slots = slot.map(|slot| std::iter::once(slot).collect());
                let sweep =
                    Sweep::new(page, &self.env.context.locator, session.database, only_slots);
                self.begin_task(|| sweep.into_task())
            }
            Err(text) => self.refuse(text),
        }
    }
}

/// The page to read, and the operand of SLOT. The other options are those of SCAN.
fn parse(context: &Context, args: &Args<'_>) -> Result<(SweepKind, Option<Slot>), &'static str> {
    let cursor = number::parse_u64(args.get(1)).ok_or("ERR Invalid cursor")?;
    let (mut scan_spans, mut slot) = (Vec::new(), None);
    for at in (0..args.len()).step_by(2) {
        if at + 1 == args.len() {
            return Err("ERR syntax error");
        } else if !args.get(at).eq_ignore_ascii_case(b"slot") {
            scan_spans.extend([args.span(at), args.span(at + 1)]);
        } else if slot.is_some() {
            return Err("ERR SLOT option can only be specified once");
        } else {
            let given = number::parse_u64(args.get(at + 1)).and_then(|it| it.try_into().ok());
            slot = Some(given.and_then(Slot::new).ok_or("ERR Invalid or out of range slot")?);
        }
    }
    let options = ScanOptions::parse(&args.with_spans(&scan_spans))?;
    let filter = options.match_and_type_args.into_iter().map(<[u8]>::to_vec).collect();
    let page = sweep_settings(context).scan_page(cursor, options.count, filter);
    match (&page, slot) {
        (SweepKind::Scan(scan), Some(slot))
            if cursor != 0 && !scan.start_cursor.continues(slot) =>
        {
            Err("ERR Cursor slot mismatch with SLOT argument")
        }
        _ => Ok((page, slot)),
    }
}
