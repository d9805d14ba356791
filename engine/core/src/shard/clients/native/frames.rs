//! Reads the frames of a native client (preface, hello, then requests) and closes its connection.

use piccolo_command::acl::DEFAULT_USER;
use piccolo_schema::features::{FLAT_READS, WATCHING, has};
use piccolo_schema::kv::{
    Extent, Hello, Item, Malformed, PREFACE, PROTOCOL, Reason, Refusal, Welcome,
};
use piccolo_schema::limits::{
    FRAME_BYTES_MAX, FRAME_BYTES_TARGET, HELLO_BYTES_MAX, KEY_BYTES_MAX, NAME_BYTES_MAX,
};
use piccolo_schema::watch::Poll;
use piccolo_schema::{framing, kv};

use super::NativeInputHandler;
use super::fast_path::PREFETCH_FRAME_BYTES_MIN;
use super::permissions::{Admission, admit, check_poll};
use super::session::NativeSession;
use crate::shard::clients::backpressure::input_limiter::InputLimiter;
use crate::shard::clients::connection::Connection;
use crate::shard::clients::session::is_valid_name;
use crate::shard::context::Context;
use crate::shard::features::users::checks::Hold;
use crate::shard::features::users::login::{Credentials, LoginError};
use crate::shard::transport::ConnectionId;
use crate::shard::transport::inbox::Inbox;

/// Clients of release 0.7.0 also test bit 1 for databases, and bit 17 for users.
const WELCOME_FEATURES: u64 = 1 << 1 | 1 << 17 | WATCHING | FLAT_READS;

/// Maximum requests per connection and turn, for fairness.
const CONNECTION_TURN_REQUESTS_MAX: usize = 1024;
const REQUEST_BEFORE_HELLO_ERROR: &str = "a request before the hello";

/// Why a connection is closed, usually an error of the client.
#[derive(Debug)]
struct ConnectionCloseCause {
    reason: Reason,
    detail: String,
}

impl ConnectionCloseCause {
    fn new(reason: Reason, detail: impl Into<String>) -> Self {
        Self { reason, detail: detail.into() }
    }
}

impl From<Malformed> for ConnectionCloseCause {
    fn from(error: Malformed) -> Self {
        Self::new(Reason::Malformed, error.to_string())
    }
}

impl NativeInputHandler<'_> {
    /// Processes the input of a native client, unless it is closing, paused or has a full outbox. A
    /// protocol error closes the connection.
    pub(crate) fn run(&mut self) {
        let Some(connection) = self.connections.get_mut(self.connection_id) else { return };
        let Connection { inbox, outbox, session, is_closing, .. } = connection;
        if let Some(native) = &mut session.native
            && !std::mem::replace(&mut native.is_counted_in_metrics, true)
        {
            self.env.context.counters.reclassify_as_native(inbox.len());
        }
        if *is_closing || !session.try_resume() || outbox.is_full() {
            return;
        }
        session.info.last_active_at = self.env.context.now.moment;
        // Take the inbox out while requests borrow from it.
        let mut inbox = std::mem::take(inbox);
        let result = self.read_frames(&mut inbox);
        let Some(connection) = self.connections.get_mut(self.connection_id) else { return };
        connection.inbox = inbox;
        self.env.context.slowlog.record_client_command(self.connection_id);
        if let Err(fault) = result {
            self.close(&fault);
        }
        // After EOF, the connection must be closed once all input is processed.
        self.connections.mark_dirty(self.connection_id);
    }

    /// Reads the preface, then handles and consumes complete frames until it must wait or the
    /// turn's limit is reached. A partly handled frame stays in the inbox and is resumed later.
    fn read_frames(&mut self, inbox: &mut Inbox) -> Result<(), ConnectionCloseCause> {
        let mut requests_left = CONNECTION_TURN_REQUESTS_MAX;
        loop {
            let Some(native) = self.connections.native_session_mut(self.connection_id) else {
                return Ok(());
            };
            if !native.has_preface {
                if !read_preface(inbox)? {
                    return Ok(());
                }
                native.has_preface = true;
            }
            let (limiter, context) = (&mut self.backpressure.input_limiter, &self.env.context);
            let extent =
                complete_frame_extent(native, limiter, context, self.connection_id, inbox)?;
            let Some(Extent { frame, behind }) = extent else { return Ok(()) };
            let first = native.frame_items_dispatched;
            let (head, value) = inbox.unread()[..frame + behind].split_at(frame);
            let rest = if native.is_watcher {
                let (poll, may_wait) = Poll::read_with_wait(head)?;
                (!self.handle_poll(&poll, may_wait)?).then_some(0)
            } else {
                self.handle_items((head, value), first, &mut requests_left)?
            };
            let Some(native) = self.connections.native_session_mut(self.connection_id) else {
                return Ok(());
            };
            if let Some(next) = rest {
                native.frame_items_dispatched = next;
                if requests_left == 0 {
                    // The connection has used its share of this turn.
                    self.connections.mark_ready(self.connection_id);
                }
                return Ok(());
            }
            (native.frame_items_dispatched, native.frame_extent) = (0, None);
            if inbox.has_long_command() {
                self.backpressure.input_limiter.remove(self.connection_id);
            }
            inbox.consume(frame + behind);
        }
    }

    /// Handles a watcher's poll. Returns false if it must wait and be parsed again.
    fn handle_poll(&mut self, poll: &Poll, may_wait: bool) -> Result<bool, ConnectionCloseCause> {
        let Some(session) = self.connections.session(self.connection_id) else { return Ok(false) };
        match admit(&self.env.context, session, |user| check_poll(user, poll)) {
            // Parsed again, the poll also has its permissions checked again.
            Admission::Allowed if may_wait && self.hold_watcher_poll(poll) => Ok(false),
            Admission::Allowed => Ok(self.broadcast_watcher_poll(poll)),
            Admission::MustWait => Ok(false),
            Admission::Refused(reason, detail) => Err(ConnectionCloseCause { reason, detail }),
        }
    }

    /// Handles the items of a frame from index `first` on, while `requests_left` allows. Returns
    /// the index of the next item, if any remains.
    #[inline]
    fn handle_items(
        &mut self,
        (head, value): (&[u8], &[u8]),
        mut first: u32,
        requests_left: &mut usize,
    ) -> Result<Option<u32>, ConnectionCloseCause> {
        if head.len() >= PREFETCH_FRAME_BYTES_MIN {
            let next = self.run_fast_gets((head, first), requests_left)?;
            let Some(next) = next else { return Ok(None) };
            first = next;
        }
        let mut fault = None;
        let rest = kv::read_in(head, first, |database, item| {
            if *requests_left == 0 || self.connections.yield_if_over_turn_limit(self.connection_id)
            {
                return false;
            }
            *requests_left -= 1;
            if let Some(session) = self.connections.session(self.connection_id) {
                session.database = database;
            }
            match self.handle_item(&item, (head, value)) {
                Ok(taken) => taken,
                Err(error) => {
                    fault = Some(error);
                    false
                }
            }
        })?;
        fault.map_or(Ok(rest), Err)
    }

    /// Handles one item. Returns false if it must wait and be parsed again.
    fn handle_item(
        &mut self,
        item: &Item<'_>,
        (head, value): (&[u8], &[u8]),
    ) -> Result<bool, ConnectionCloseCause> {
        let Some(connection) = self.connections.get_mut(self.connection_id) else {
            return Ok(false);
        };
        let Some(native) = &connection.session.native else { return Ok(false) };
        match item {
            Item::Hello(hello) if !native.has_hello => {
                on_hello(connection, &self.env.context, hello, &kv::read_hello_user(head)?)
            }
            Item::Request(request) if native.has_hello => Ok(self.dispatch_request(request, value)),
            Item::Request(_) => {
                Err(ConnectionCloseCause::new(Reason::Malformed, REQUEST_BEFORE_HELLO_ERROR))
            }
            Item::Hello(_) => Err(ConnectionCloseCause::new(Reason::Malformed, "a second hello")),
            Item::Welcome(_) | Item::Refuse(_) | Item::Reply(_) => Err(ConnectionCloseCause::new(
                Reason::Malformed,
                "a message that only nodes may send",
            )),
        }
    }

    /// Processes a native client's buffered requests, then closes it with the reason `Leaving`.
    /// Returns false, doing nothing, if the client is not native or has not completed its hello.
    pub(crate) fn notify_client_node_is_leaving(&mut self) -> bool {
        if !self
            .connections
            .native_session_mut(self.connection_id)
            .is_some_and(|native| native.has_hello)
        {
            return false;
        }
        self.run();
        self.close(&ConnectionCloseCause::new(Reason::Leaving, "this node is leaving"));
        true
    }

    /// Sends the reason for closing after all earlier replies, then closes the connection.
    fn close(&mut self, fault: &ConnectionCloseCause) {
        if let Some(native) = self.connections.native_session_mut(self.connection_id) {
            let refusal = Refusal { reason: fault.reason, detail: &fault.detail };
            kv::write_refusal(&refusal, &mut native.message_before_close);
        }
        self.connections.mark_native_dirty(self.connection_id);
        self.connections.close_after_replies(self.connection_id);
    }
}

/// Consumes the preface. Returns false if it is incomplete.
fn read_preface(inbox: &mut Inbox) -> Result<bool, ConnectionCloseCause> {
    let head = &inbox.unread()[..inbox.len().min(PREFACE.len())];
    if !PREFACE.starts_with(head) {
        let detail = "Protocol error: invalid preface for the native protocol";
        return Err(ConnectionCloseCause::new(Reason::Malformed, detail));
    }
    let is_complete = head.len() == PREFACE.len();
    if is_complete {
        inbox.consume(PREFACE.len());
    }
    Ok(is_complete)
}

/// The extent of the frame at the start of the inbox, once the frame and its trailing value have
/// arrived. Until then, reserves inbox capacity for them. Fails if either is too long.
fn complete_frame_extent(
    native: &mut NativeSession,
    input_limiter: &mut InputLimiter,
    context: &Context,
    connection_id: ConnectionId,
    inbox: &mut Inbox,
) -> Result<Option<Extent>, ConnectionCloseCause> {
    let value_max = context.settings.limits.bulk_bytes_max;
    if native.frame_extent.is_none() {
        let most = value_max + KEY_BYTES_MAX + FRAME_BYTES_TARGET;
        let max = if native.has_hello { most.min(FRAME_BYTES_MAX) } else { HELLO_BYTES_MAX };
        native.frame_extent = kv::extent(inbox.unread(), max)?;
    }
    let Some(extent) = native.frame_extent else {
        if let Ok(Some(bytes)) = framing::frame_bytes(inbox.unread()) {
            input_limiter.reserve(connection_id, inbox, bytes);
        }
        return Ok(None);
    };
    if !native.has_hello && extent.behind > 0 {
        // Buffer no value for an unauthenticated client: a hello has no trailing value.
        return Err(ConnectionCloseCause::new(Reason::Malformed, REQUEST_BEFORE_HELLO_ERROR));
    }
    if extent.behind > value_max {
        let detail = format!("a value of {} bytes exceeds the limit of {value_max}", extent.behind);
        return Err(ConnectionCloseCause::new(Reason::TooLarge, detail));
    }
    let bytes = extent.frame + extent.behind;
    if inbox.len() < bytes {
        input_limiter.reserve(connection_id, inbox, bytes);
        return Ok(None);
    }
    Ok(Some(extent))
}

/// Checks a hello's protocol version, password and name. Then authenticates the session, adopts the
/// client's name and features, and answers with a welcome. Returns false if the hello must wait.
fn on_hello(
    connection: &mut Connection,
    context: &Context,
    hello: &Hello<'_>,
    user: &[u8],
) -> Result<bool, ConnectionCloseCause> {
    let (oldest, newest) = hello.protocol;
    if oldest > PROTOCOL.1 || newest < PROTOCOL.0 {
        let detail = format!(
            "this node supports protocol versions {} to {}, not {oldest} to {newest}",
            PROTOCOL.0, PROTOCOL.1
        );
        return Err(ConnectionCloseCause::new(Reason::Malformed, detail));
    }
    let credentials = match (user, hello.password) {
        ([], []) => Credentials::Implicit,
        ([], password) => Credentials::password(DEFAULT_USER, password),
        (user, password) => Credentials::password(user, password),
    };
    if !matches!(credentials, Credentials::Implicit)
        && context.command_names().is_some_and(|it| !it.has_unchanged_login())
    {
        let detail = "logins are disabled, because AUTH and HELLO are renamed";
        return Err(ConnectionCloseCause::new(Reason::Unauthorised, detail));
    }
    match connection.session.log_in(context, "HELLO", credentials) {
        Ok(()) => {}
        Err(LoginError::Unconfirmed(Hold::Waiting)) => return Ok(false),
        Err(LoginError::Unconfirmed(Hold::TimedOut(text))) => {
            return Err(ConnectionCloseCause::new(Reason::NotServed, text));
        }
        Err(LoginError::WrongCredentials) => {
            return Err(ConnectionCloseCause::new(
                Reason::Unauthorised,
                "wrong or missing password",
            ));
        }
    }
    if hello.name.len() > NAME_BYTES_MAX || !is_valid_name(hello.name.as_bytes()) {
        let detail =
            format!("a client name must be at most {NAME_BYTES_MAX} bytes of visible ASCII");
        return Err(ConnectionCloseCause::new(Reason::Malformed, detail));
    }
    let name = context.members.node(context.me).map(|node| node.name.clone());
    let name = name.unwrap_or_else(|| context.me.to_string());
    let welcome = Welcome {
        protocol: newest.min(PROTOCOL.1),
        features: WELCOME_FEATURES,
        cluster: context.cluster,
        node: &name,
        value_bytes_max: context.settings.limits.bulk_bytes_max as u32,
    };
    let Connection { outbox, session, .. } = connection;
    session.info.name = hello.name.as_bytes().to_vec();
    if let Some(native) = &mut session.native {
        native.has_hello = true;
        native.is_watcher = has(hello.features, WATCHING);
        if has(hello.features, FLAT_READS) {
            native.batch.allow_flat();
        }
    }
    kv::write_named_welcome(&welcome, context.users.shared.cluster_name(), &mut outbox.bytes);
    Ok(true)
}
