//! Shows the requests of native clients to MONITOR.

use piccolo_command::monitor::Lines;
use piccolo_command::native::write_command;
use piccolo_command::{find, find_internal};
use piccolo_schema::kv::{Op, Request};

use super::NativeInputHandler;
use crate::shard::clients::monitors::origin;
use crate::shard::protocol::internal::NATIVE_SCAN;
use crate::shard::protocol::{encode_command, with_args};

impl NativeInputHandler<'_> {
    /// Publishes a request as the command that executes it. Listeners get it by their next tick.
    #[cold]
    pub(super) fn show_to_monitors(&mut self, request: &Request<'_>, value: &[u8]) {
        let Some(session) = self.connections.session(self.connection_id) else { return };
        let (context, mut body, mut lines) = (&self.env.context, Vec::new(), Lines::default());
        let command = if let Op::Scan(scan) = request.op {
            let cursor = scan.cursor.to_string();
            body = encode_command(&[
                NATIVE_SCAN.as_bytes(),
                cursor.as_bytes(),
                scan.prefix,
                scan.pattern,
            ]);
            find(b"scan")
        } else {
            write_command(request.key, &request.op, value, &mut body)
                .and_then(|(name, _)| find_internal(name.as_bytes()))
        };
        let Some(command) = command else { return };
        let origin = origin(self.slots, context, session, session.database);
        with_args(&body, |args| lines.push(origin, command, args));
        context.users.shared.audit.monitor.publish(&lines);
    }
}
