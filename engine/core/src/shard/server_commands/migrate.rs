//! Checks a call of MIGRATE, and starts its task.

use piccolo_command::migrate::MigrateOptions;
use piccolo_command::run::READ_ONLY_SETTING_ERROR;
use piccolo_resp::Args;
use piccolo_resp::reply::bulk_bytes;
use piccolo_schema::key_slot::slot_of;

use super::dispatch::ServerCommandCall;
use crate::shard::clients::dispatch::moved::routing_error;
use crate::shard::features::keyspace::migrate;

impl ServerCommandCall<'_> {
    /// Returns false if it must wait for earlier commands.
    pub(super) fn migrate(&mut self, args: &Args<'_>) -> bool {
        let options = match MigrateOptions::parse(args) {
            Ok(options) => options,
            Err(text) => return self.refuse(text),
        };
        let Some(session) = self.session() else { return true };
        let (context, database) = (&self.env.context, session.database);
        let key_slots = options.keys.clone().map(|at| slot_of(args.get(at)));
        if let Some(text) = routing_error(self.slots, context, session.listener_kind, key_slots) {
            return self.refuse(&text);
        }
        if context.read_only.is_on {
            return self.refuse(READ_ONLY_SETTING_ERROR);
        }
        if !self.clients.migrate_targets.is_enabled {
            return self.refuse("ERR this program cannot connect out: use DUMP and RESTORE");
        }
        let target = options.host_and_port.as_deref().unwrap_or("invalid");
        let detail = format!("target {target}, database {database}, keys {}", options.keys.len());
        let (owned, me) = (args.owned(&self.env.shared_command_buffers), context.me);
        let locator = context.locator.clone();
        let is_begun = self.begin_task(|| migrate::task(owned, options, locator, database, me));
        if is_begun {
            self.audit("migrate", detail.as_bytes());
            let bytes = args.iter().map(|word| bulk_bytes(word.len())).sum();
            self.clients.connections.add_partial_result_bytes(self.connection_id, bytes);
        }
        is_begun
    }
}
