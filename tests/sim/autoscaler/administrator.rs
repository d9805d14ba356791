//! Creates and deletes users and changes a setting, through any running node. Logins at every node
//! check that no acknowledged change is undone.

use std::collections::BTreeSet;

use piccolo_schema::time::Moment;

use crate::client::Expected;
use crate::messaging::Findings;
use crate::reply::Value;
use crate::world::World;

/// `CONFIG SET` always stores this setting.
const SETTING: &str = "bf-initial-size";
/// Above the default, which would not count as a change.
const FIRST_VALUE: usize = 1001;

/// The probabilities that a change and a login begin in one tick.
const CHANGE_CHANCE: f64 = 0.03;
const LOGIN_CHANCE: f64 = 0.1;
const LOGINS_MAX: usize = 8;

/// A user is created once, and deleted only after that was acknowledged. So a command whose outcome
/// is unknown cannot undo a later one.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum UserState {
    MaybeCreated,
    Created,
    MaybeDeleted,
    Deleted,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Operation {
    Create(usize),
    Delete(usize),
    Set(usize),
    /// With the user's state when the request was sent.
    Login(usize, UserState),
}

#[derive(Debug)]
struct Request {
    operation: Operation,
    client: usize,
    sent: Moment,
    is_isolated: bool,
    may_lack_users: bool,
    /// No fault excuses an error.
    must_be_served: bool,
}

#[derive(Debug, Default)]
pub(super) struct Administrator {
    pub(super) changes_users: bool,
    pub(super) changes_setting: bool,
    /// The isolated nodes cannot tell themselves from a majority of which one node has restarted.
    /// They accept changes of settings, as "Limits" in `docs/internals/retirement.md` explains.
    pub(super) spares_isolated_settings: bool,
    users: Vec<UserState>,
    sent_value_count: usize,
    acknowledged_value: Option<usize>,
    /// These values may still take effect.
    unknown_values: BTreeSet<usize>,
    requests: Vec<Request>,
    idle_clients: Vec<usize>,
    /// The hosts that were isolated before the first user existed, or together with such a host.
    /// They may not know of any user.
    unaware_hosts: BTreeSet<usize>,
    /// The error reply to the latest change, if it has failed.
    error: Option<String>,
}

impl Administrator {
    /// Sends random requests. One change at a time goes to the `isolated` hosts, and one to the
    /// others.
    pub(super) fn send_random(&mut self, world: &mut World, isolated: &[usize]) {
        let running = world.running();
        if running.is_empty() {
            return;
        }
        if self.users.is_empty() || isolated.iter().any(|it| self.unaware_hosts.contains(it)) {
            self.unaware_hosts.extend(isolated);
        }
        let host = world.pick(&running);
        let is_isolated = isolated.contains(&host);
        let is_spared = is_isolated && self.spares_isolated_settings;
        if world.time.chance(CHANGE_CHANCE) && !self.is_changing(is_isolated) {
            let is_of_users = world.time.chance(0.6);
            if if is_of_users { self.changes_users } else { self.changes_setting && !is_spared } {
                self.change(world, host, is_of_users, is_isolated);
            }
        }
        let may_log_in = !self.users.is_empty() && self.requests.len() < LOGINS_MAX;
        if may_log_in && world.time.chance(LOGIN_CHANCE) {
            let user = world.time.random_below(self.users.len());
            self.send(world, host, Operation::Login(user, self.users[user]), is_isolated);
        }
    }

    /// Sends a change of the users or of the setting.
    pub(super) fn change(
        &mut self,
        world: &mut World,
        host: usize,
        is_of_users: bool,
        is_isolated: bool,
    ) {
        let exists = |it: &usize| self.users[*it] == UserState::Created;
        let existing: Vec<usize> = (0..self.users.len()).filter(exists).collect();
        let operation = if !is_of_users {
            let value = FIRST_VALUE + self.sent_value_count;
            self.sent_value_count += 1;
            self.unknown_values.insert(value);
            Operation::Set(value)
        } else if existing.len() > 3 {
            let user = world.pick(&existing);
            self.users[user] = UserState::MaybeDeleted;
            Operation::Delete(user)
        } else {
            self.users.push(UserState::MaybeCreated);
            Operation::Create(self.users.len() - 1)
        };
        self.send(world, host, operation, is_isolated);
    }

    /// Sends a login of each user to a settled cluster.
    pub(super) fn log_in_all(&mut self, world: &mut World, host: usize) {
        for user in 0..self.users.len() {
            self.send(world, host, Operation::Login(user, self.users[user]), false);
            self.requests.last_mut().expect("it was just sent").must_be_served = true;
        }
    }

    pub(super) fn is_idle(&self) -> bool {
        self.requests.is_empty()
    }

    pub(super) fn take_error(&mut self) -> Option<String> {
        self.error.take()
    }

    /// Checks the requests that have ended.
    pub(super) fn poll(&mut self, world: &mut World, isolated: &[usize], findings: &mut Findings) {
        for mut request in std::mem::take(&mut self.requests) {
            let client = &world.clients[request.client];
            request.is_isolated &= isolated.contains(&client.host);
            if client.in_flight() > 0 {
                self.requests.push(request);
                continue;
            }
            let (Request { operation, sent, .. }, now) = (&request, world.time.now);
            let context = format!("{operation:?} at host {} from {sent:?} to {now:?}", client.host);
            let replies = world.close_pipeline(request.client);
            self.idle_clients.push(request.client);
            if let Operation::Login(user, state) = request.operation {
                if request.must_be_served && state == UserState::Created {
                    let is_served = matches!(replies[..], [Value::Status(_), Value::Bulk(_)]);
                    findings.require(is_served, || format!("user refused: {replies:?}, {context}"));
                }
                if state != UserState::Created || !request.may_lack_users {
                    self.check_login(user, state, &replies, &context, findings);
                }
            } else {
                self.check_change(&request, replies.first(), &context, findings);
            }
        }
    }

    /// Describes the setting of a node that lacks the last acknowledged change.
    pub(super) fn outdated_setting(&self, world: &World, host: usize) -> Option<String> {
        let users = world.hosts[host].instance.as_ref()?.shared[0].users();
        let value = users.settings.stored(SETTING).and_then(|it| it.parse().ok());
        let expected = self.acknowledged_value;
        (value != expected && !value.is_some_and(|it| self.unknown_values.contains(&it)))
            .then(|| format!("host {host} has the setting {value:?} instead of {expected:?}"))
    }

    fn is_changing(&self, is_isolated: bool) -> bool {
        let mut changes =
            self.requests.iter().filter(|it| !matches!(it.operation, Operation::Login(..)));
        changes.any(|it| it.is_isolated == is_isolated)
    }

    fn send(&mut self, world: &mut World, host: usize, operation: Operation, is_isolated: bool) {
        let commands = match operation {
            Operation::Create(user) => format!("ACL SETUSER user{user} on >secret ~* +@all"),
            Operation::Delete(user) => format!("ACL DELUSER user{user}"),
            Operation::Set(value) => format!("CONFIG SET {SETTING} {value}"),
            Operation::Login(user, _) => format!("AUTH user{user} secret\nGET user{user}"),
        };
        let client = self.idle_clients.pop().unwrap_or_else(|| world.add_scripted_client(host));
        world.clients[client].host = host;
        let commands = commands.lines().map(|it| (it.into(), Expected::Recorded));
        world.send_pipeline_now(client, commands.collect());
        let sent = world.time.now;
        let instance = world.instance(host);
        let users = instance.shared[0].users();
        // A node without a lease answers AUTH from the users that it knows, and holds the GET.
        let may_lack_users = users.confirmed_until() <= instance.clock(sent).moment
            || users.table_to_store().is_none() && self.unaware_hosts.contains(&host);
        self.requests.push(Request {
            operation,
            client,
            sent,
            is_isolated,
            may_lack_users,
            must_be_served: false,
        });
    }

    /// A starting node accepts the users that it knows, but it must not serve their keys.
    fn check_login(
        &self,
        user: usize,
        state: UserState,
        replies: &[Value],
        context: &str,
        findings: &mut Findings,
    ) {
        let [login, Value::Bulk(_)] = replies else { return };
        if state == UserState::Deleted {
            findings.count("logins of deleted users", 1);
            findings.require(matches!(login, Value::Error(_)), || {
                format!("deleted user: served, {context}")
            });
        } else if state == UserState::Created && self.users[user] == state {
            findings.count("logins of existing users", 1);
            let is_unknown = matches!(login, Value::Error(text) if text.starts_with("WRONGPASS"));
            findings.require(!is_unknown, || format!("lost user: {context}"));
        }
    }

    fn check_change(
        &mut self,
        request: &Request,
        reply: Option<&Value>,
        context: &str,
        findings: &mut Findings,
    ) {
        if request.is_isolated {
            findings.count("changes tried at isolated nodes", 1);
        }
        if matches!(reply, None | Some(Value::Error(_))) {
            self.error = Some(format!("{reply:?} to {context}"));
            return findings.count("failed changes", 1);
        }
        self.error = None;
        findings.require(!request.is_isolated, || format!("isolated quorum: {context}"));
        match request.operation {
            Operation::Create(user) => self.users[user] = UserState::Created,
            Operation::Delete(user) => self.users[user] = UserState::Deleted,
            Operation::Set(value) => {
                // After a partition has healed, two changes can overlap.
                let overlaps = self.acknowledged_value.is_some_and(|it| it > value);
                if !overlaps && !self.is_changing(false) {
                    self.unknown_values.remove(&value);
                }
                self.acknowledged_value = self.acknowledged_value.max(Some(value));
                return findings.count("changes of the setting", 1);
            }
            Operation::Login(..) => {}
        }
        findings.count("changes of users", 1);
    }
}
