//! PICCOLO.BACKUP and PICCOLO.RESTORE: audits a request, and forwards it to its slot's leader.

use std::collections::VecDeque;

use piccolo_admin_api::settings::backed_up_names;
use piccolo_command::command_names::CommandNames;
use piccolo_command::lookup::find_full;
use piccolo_resp::Args;
use piccolo_resp::number::parse_u64;
use piccolo_schema::ids::Slot;
use piccolo_schema::merge::MergeRequest;
use piccolo_wal::cluster_backup::coordinated_cut::{CUT_ARGUMENT, CutPlan};
use piccolo_wal::cluster_backup::message::{
    CLUSTER_QUERY, END_RESTORE, LOCATOR_QUERY, Operation, POP_HOLDERS_QUERY, READ_ONLY_QUERY,
    Request, SETTINGS_QUERY, STORE_SETTING,
};

use super::config;
use super::dispatch::ServerCommandCall;
use crate::shard::clients::session::ListenerKind;
use crate::shard::features::backup::coordinator::CutAttempt;
use crate::shard::features::backup::restore;
use crate::shard::features::read_only;
use crate::shard::protocol::backup;
use crate::shard::runtime::task::{OnDisconnect, Task};
use crate::shard::transport::ConnectionId;

const AUDITED_RUNS_MAX: usize = 16;
const INVALID_REQUEST_ERROR: &str =
    "ERR invalid request: this command is for `piccolo backup` and `piccolo restore`";

/// The latest connections whose backup or restore is in the audit log, with its event and id.
pub(super) type AuditedRuns = VecDeque<(ConnectionId, &'static str, u64)>;

impl ServerCommandCall<'_> {
    /// Returns false if it must wait for earlier commands.
    pub(super) fn backup_or_restore(&mut self, args: &Args<'_>, restores: bool) -> bool {
        if let Some(session) = self.session_mut() {
            session.is_backup_tool = true;
        }
        if restores && [args.get(1), args.get(2)] == LOCATOR_QUERY {
            let locator = self.env.context.locator.encode();
            self.send_reply(|reply| reply.bulk(locator.as_bytes()));
            return true;
        }
        if !restores && [args.get(1), args.get(2)] == CLUSTER_QUERY {
            let cluster = self.env.context.cluster;
            self.send_reply(|reply| reply.bulk(&cluster.0.to_le_bytes()));
            return true;
        }
        if [args.get(1), args.get(2)] == SETTINGS_QUERY {
            let mut found = config::all(&self.env.context, ListenerKind::Client);
            found.retain(|(it, _)| backed_up_names().any(|name| name == *it));
            self.send_reply(|reply| config::write_settings(found, reply));
            return true;
        }
        if !restores && [args.get(1), args.get(2)] == READ_ONLY_QUERY {
            return self.begin_task(|| Task::new(OnDisconnect::Continue, read_only::query()));
        }
        if !restores && [args.get(1), args.get(2)] == POP_HOLDERS_QUERY {
            return self
                .begin_task(|| Task::new(OnDisconnect::Continue, read_only::list_pop_holders()));
        }
        if !restores && args.get(1) == CUT_ARGUMENT {
            return self.coordinate_cut(args.get(2));
        }
        let slot = str::from_utf8(args.get(1)).ok().and_then(|it| Slot::new(it.parse().ok()?));
        if restores
            && args.get(1) == END_RESTORE
            && let Some(id) = parse_u64(args.get(2))
        {
            return self.begin_task(|| Task::new(OnDisconnect::Continue, restore::end(id)));
        }
        if restores && args.get(1) == STORE_SETTING {
            return self.restore_setting(&String::from_utf8_lossy(args.get(2)));
        }
        if restores && let Some((slot, merge)) = slot.zip(MergeRequest::decode(args.get(2))) {
            return self.forward_merge(slot, merge.id, args.get(2));
        }
        let request = Request::decode(args.get(2)).filter(|it| match it.operation {
            Operation::RecordTime => slot == Some(Slot::default()),
            operation => operation.restores() == restores,
        });
        let Some((slot, request)) = slot.zip(request) else {
            return self.refuse(INVALID_REQUEST_ERROR);
        };
        self.audit_once(if restores { "restore" } else { "backup" }, request.id);
        let work = backup::to(&request, slot);
        self.clients.io(self.slots, self.env).forward_in_order(self.connection_id, work)
    }

    fn coordinate_cut(&mut self, request: &[u8]) -> bool {
        let request = Request::decode(request).filter(|it| it.operation == Operation::Hold);
        let plan = request.and_then(|it| CutPlan::decode(it.payload));
        let Some((Request { id, number, .. }, plan)) = request.zip(plan) else {
            return self.refuse(INVALID_REQUEST_ERROR);
        };
        self.audit_once("backup", id);
        let attempt = CutAttempt { backup_id: id, number, plan };
        self.begin_task(|| Task::new(OnDisconnect::Continue, attempt.run()))
    }

    fn forward_merge(&mut self, slot: Slot, id: u64, request: &[u8]) -> bool {
        self.audit_once("restore", id);
        let work = backup::merge_to(request, slot);
        self.clients.io(self.slots, self.env).forward_in_order(self.connection_id, work)
    }

    /// Stores `name=value` for the cluster, where CONFIG SET might change only this node.
    fn restore_setting(&mut self, text: &str) -> bool {
        let config_set = find_full(b"config|set").expect("the command exists");
        let user = self.session().and_then(|it| it.login.user.as_deref());
        let unchanged = self.env.context.command_names().map(CommandNames::unchanged);
        if user.into_iter().chain(unchanged).any(|it| it.check_command(config_set, b"set").is_err())
        {
            return self.refuse("NOPERM restoring a setting also needs +config|set");
        }
        let Some((name, value)) = text.split_once('=') else {
            return self.refuse(INVALID_REQUEST_ERROR);
        };
        let change = match self.env.context.users.shared.settings.assignment(name, Some(value)) {
            Ok(assignment) => vec![assignment],
            Err(why) => return self.refuse(&format!("ERR {why}")),
        };
        let client = self.connection_id;
        let is_begun =
            self.clients.store_settings(self.slots, self.env, client, change, Vec::new());
        if is_begun {
            self.audit("config-set", format!("{name} {value}").as_bytes());
        }
        is_begun
    }

    fn audit_once(&mut self, event: &'static str, id: u64) {
        let (run, runs) = ((self.connection_id, event, id), &mut self.server_commands.audited_runs);
        if !runs.contains(&run) {
            runs.push_front(run);
            runs.truncate(AUDITED_RUNS_MAX);
            self.audit(event, format!("id {id:016x}").as_bytes());
        }
    }
}
