//! Dispatches each request to its handler.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use hyper::body::Body as _;
use hyper::{HeaderMap, Method, Request, StatusCode, Uri};
use piccolo_http::gzip;

use super::access::{AccessPolicy, offer_basic};
use super::activity::Connections;
use super::admission::AdmissionControl;
use super::audit;
use super::body::{Inbound, next_chunk};
use super::channels::connection::SharedConnection;
use super::errors::fail_on_error_reply;
use super::metrics::Metrics;
use super::users::sessions::Sessions;
use super::watch::feeds::Feeds;
use super::write::WriteRequest;
use crate::clock::stopwatch;
use crate::config::Config;
use crate::credentials::Credentials;
use crate::http::problem::{Kind, Problem};
use crate::http::reply::{Reply, whole};
use crate::http::route::Route;
use crate::http::upstash::Shape;
use crate::http::{cors, head, host, openapi, query};
use crate::key::Key;
use crate::resp::Commands;
use crate::upstream::cluster::Cluster;
use crate::upstream::connector::Connector;

/// The state of the request handlers, for the gateway's own login or for the session of a user.
#[derive(Debug)]
pub(crate) struct Service {
    pub(super) cluster: Rc<Cluster>,
    pub(super) body_bytes_max: u64,
    /// How long a body in transfer may make no progress.
    pub(super) body_timeout: Duration,
    pub(super) node_timeout: Duration,
    pub(super) admission: Rc<AdmissionControl>,
    /// The change feeds behind `/v1/watch`.
    pub(super) watch_feeds: Rc<Feeds>,
    /// The Pub/Sub connection behind `/v1/channels`.
    pub(super) channels: Rc<SharedConnection>,
    /// Maximum open watches and subscriptions: half of all connections, the rest is for requests.
    pub(super) event_streams_max: usize,
    pub(super) shared: Rc<SharedState>,
}

/// The state that does not depend on the login.
#[derive(Debug)]
pub(super) struct SharedState {
    pub(super) sessions: Sessions,
    /// The cluster under the gateway's own login, which fetches the topology.
    pub(super) own_cluster: Rc<Cluster>,
    pub(super) connections: Rc<Connections>,
    access: AccessPolicy,
    pub(super) metrics: Metrics,
    stopping: Cell<bool>,
}

/// How a request that has passed the checks of its head is answered.
enum Admitted {
    Preflight,
    AsGateway,
    AsUser(Credentials),
}

impl Service {
    /// Unless users are off, the caller must sweep the sessions periodically.
    ///
    /// # Errors
    ///
    /// As [`Metrics::new`].
    pub(crate) fn new(
        config: &Config,
        cluster: Rc<Cluster>,
        connections: Rc<Connections>,
    ) -> prometheus::Result<Rc<Self>> {
        let metrics = Metrics::new()?;
        let channels = SharedConnection::new(
            Rc::clone(&cluster),
            config.node_timeout,
            metrics.channels.clone(),
        );
        Ok(Rc::new(Self {
            cluster: Rc::clone(&cluster),
            body_bytes_max: config.body_bytes_max,
            body_timeout: config.body_timeout,
            node_timeout: config.node_timeout,
            admission: Rc::new(AdmissionControl::from_config(config)),
            watch_feeds: Feeds::new(metrics.watch.clone()),
            channels: Rc::new(channels),
            event_streams_max: config.connections_max.div_ceil(2) as usize,
            shared: Rc::new(SharedState {
                sessions: Sessions::new(&cluster, config.idle_timeout),
                own_cluster: cluster,
                connections,
                access: AccessPolicy::new(config),
                metrics,
                stopping: Cell::new(false),
            }),
        }))
    }

    /// A service that shares the limits of this one, but no connection to a node.
    pub(super) fn for_connector(&self, connector: Connector) -> Rc<Self> {
        let cluster = self.cluster.for_connector(connector);
        Rc::new(Self {
            channels: self.channels.for_cluster(Rc::clone(&cluster)),
            cluster,
            admission: Rc::clone(&self.admission),
            watch_feeds: Rc::clone(&self.watch_feeds),
            shared: Rc::clone(&self.shared),
            ..*self
        })
    }

    /// Starts the shutdown: fails the readiness check, and closes the endless event streams.
    pub(crate) fn stop(&self) {
        self.shared.stopping.set(true);
        let reason = Problem::new(Kind::Busy, "stopping");
        self.close_event_streams(&reason);
        for service in self.shared.sessions.services() {
            service.close_event_streams(&reason);
        }
    }

    /// Answers one request: dispatches it, turns a problem into its response, adds the CORS
    /// headers, and records the metrics and any refusal.
    pub(crate) async fn answer(self: &Rc<Self>, request: Request<Inbound>) -> Reply {
        let SharedState { access, metrics, .. } = &*self.shared;
        let started_at = stopwatch();
        let _in_flight = metrics.begin();
        let route = Route::of(request.uri().path());
        let (method, client) = (request.method().clone(), request.body().client());
        let origin = access.origins.allowed(&request);
        let (mut user, mut offers_basic, mut is_audited) = (Vec::new(), false, true);
        let result = match self.admit(route, &request) {
            Ok(Admitted::AsGateway) => self.dispatch(route, request).await,
            Ok(Admitted::AsUser(credentials)) => {
                offers_basic = access.offers_basic(&request);
                let result = Box::pin(self.dispatch_as(&credentials, route, request)).await;
                user = credentials.user;
                result
            }
            Ok(Admitted::Preflight) => Ok(cors::preflight_reply(&request, route.allow())),
            Err(problem) => {
                offers_basic = access.offers_basic(&request);
                is_audited = problem.kind != Kind::Unauthorised || audit::attempts_login(&request);
                Err(problem)
            }
        };
        let mut reply = match result {
            Ok(reply) => reply,
            // Upstash's libraries show only `error`, also for a path that is missing here.
            Err(problem) if route.takes_commands() || problem.kind == Kind::NoSuchPath => {
                problem.with_error().reply()
            }
            Err(problem) => problem.reply(),
        };
        if offers_basic && reply.status() == StatusCode::UNAUTHORIZED {
            offer_basic(&mut reply);
        }
        if let Some(event) = audit::event_of(&reply).filter(|_| is_audited) {
            audit::record(event, &user, client, &method, route);
        }
        access.origins.grant(origin, &mut reply);
        let took = stopwatch().saturating_sub(started_at);
        metrics.count(&method, route, reply.status(), took);
        reply
    }

    /// Validates the head, and authorizes the request unless its route is open.
    fn admit(&self, route: Route, request: &Request<Inbound>) -> Result<Admitted, Problem> {
        head::check(request)?;
        if cors::is_preflight(request) {
            return self.shared.access.origins.check(request).map(|()| Admitted::Preflight);
        }
        if route.is_open(request.method()) {
            return Ok(Admitted::AsGateway);
        }
        Ok(self.shared.access.authorize(request)?.map_or(Admitted::AsGateway, Admitted::AsUser))
    }

    /// Calls the handler. Large handler futures are boxed, since every request moves a future as
    /// large as the largest branch.
    pub(super) async fn dispatch(
        self: &Rc<Self>,
        route: Route,
        request: Request<Inbound>,
    ) -> Result<Reply, Problem> {
        if let Some(kind) = route.collection_kind() {
            return Box::pin(self.dispatch_collection(kind, request)).await;
        }
        let method = request.method().clone();
        match (route, method) {
            (Route::None, _) => {
                let path = query::shown(request.uri().path().as_bytes());
                let detail = format!("no such path: {path}; see /docs");
                Err(Problem::new(Kind::NoSuchPath, detail))
            }
            (Route::Kv, Method::GET | Method::HEAD) => self.handle_get_or_head(&request).await,
            (Route::Kv, Method::PUT) => self.put(request).await,
            (Route::Kv, Method::DELETE) => {
                self.handle_delete(WriteRequest::parse(&request)?, request.uri().query()).await
            }
            (Route::Document, _) => Box::pin(self.dispatch_document(request)).await,
            (Route::Channels, Method::GET | Method::HEAD) => {
                Box::pin(self.subscribe(&request)).await
            }
            (route, Method::POST) => Box::pin(self.dispatch_post(route, request)).await,
            (Route::Bulk, Method::GET | Method::HEAD) => Box::pin(self.export(&request)).await,
            (Route::Watch, Method::GET | Method::HEAD) => {
                Box::pin(self.handle_watch(&request)).await
            }
            (Route::Discovery, Method::GET | Method::HEAD) => {
                Ok(prometheus_discovery_reply(&request))
            }
            (route, Method::GET | Method::HEAD) => {
                self.dispatch_get(route, request.uri(), request.headers()).await
            }
            (route, _) => Err(Problem::method_not_allowed(route.allow())),
        }
    }

    async fn dispatch_post(
        &self,
        route: Route,
        request: Request<Inbound>,
    ) -> Result<Reply, Problem> {
        match route {
            Route::Kv => self.handle_single_operation(request).await,
            Route::Batch => self.handle_batch(request).await,
            Route::Bulk => self.import(request).await,
            Route::Root | Route::Command => self.commands(Shape::Single, request).await,
            Route::Pipeline => self.commands(Shape::Pipeline, request).await,
            Route::Transaction => self.commands(Shape::Transaction, request).await,
            Route::Channel => self.publish(request).await,
            Route::UpstashChannels | Route::UpstashPatterns => {
                self.subscribe_as_upstash(request.uri()).await
            }
            _ => Err(Problem::method_not_allowed(route.allow())),
        }
    }

    /// Handles GET and HEAD of the read-only routes.
    async fn dispatch_get(
        &self,
        route: Route,
        uri: &Uri,
        headers: &HeaderMap,
    ) -> Result<Reply, Problem> {
        match route {
            Route::Keys => self.keys(uri).await,
            Route::Members => Box::pin(self.members(uri.query())).await,
            Route::Metrics => Box::pin(self.metrics(headers)).await,
            Route::Live => Ok(whole(StatusCode::OK, "application/json", "{\"live\":true}\n")),
            Route::OpenApi => Ok(openapi::document()),
            Route::ShortOpenApi => Ok(openapi::short_document()),
            Route::Docs | Route::Root => Ok(openapi::page()),
            Route::Ready if self.shared.stopping.get() => Err(Problem::new(Kind::Busy, "stopping")),
            Route::Ready if self.cluster.is_ready() => {
                Ok(whole(StatusCode::OK, "application/json", "{\"ready\":true}\n"))
            }
            Route::Ready => {
                Err(Problem::new(Kind::NoNode, "no node answers: check --nodes and the log"))
            }
            _ => Err(Problem::method_not_allowed(route.allow())),
        }
    }

    /// `GET /metrics`. They describe the requests of all users, so a user needs `INFO` for them.
    async fn metrics(&self, headers: &HeaderMap) -> Result<Reply, Problem> {
        if self.cluster.connector.session.is_some() {
            let (info, mut reservation) =
                (Commands::of(&["INFO", "server"]), self.admission.empty_memory_reservation());
            let replies = self.execute_resp_commands(Key::NONE, &info, &mut reservation).await;
            let unchecked =
                |_| Problem::new(Kind::NoNode, "no node confirms the permission: retry");
            fail_on_error_reply(replies.map_err(unchecked)?)?;
        }
        let SharedState { metrics, sessions, own_cluster, connections, .. } = &*self.shared;
        metrics.watch.connected_clients.set(self.watch_feeds.clients() as i64);
        let services = sessions.services();
        metrics.set_sessions(
            services.len(),
            services.iter().map(|service| service.cluster.connections()).sum(),
        );
        let text = metrics.text(own_cluster, connections.count());
        Ok(gzip::respond(headers, text, |body| {
            whole(StatusCode::OK, "text/plain; version=0.0.4", body)
        }))
    }

    /// Reads the whole body into memory, which counts against the JSON budget until it is freed.
    /// Fails if the body exceeds `max` bytes or stalls, or the budget is used up.
    pub(super) async fn buffer_body(
        &self,
        body: &mut Inbound,
        max: usize,
    ) -> Result<Bytes, Problem> {
        let (mut text, mut reservation) = (Vec::new(), self.admission.empty_memory_reservation());
        while body.size_hint().lower().saturating_add(text.len() as u64) <= max as u64 {
            let Some(chunk) = next_chunk(body, self.body_timeout).await? else {
                return Ok(reservation.attach_to(text));
            };
            reservation.grow_to(text.len() + chunk.len())?;
            text.extend_from_slice(&chunk);
        }
        Err(Problem::new(Kind::BodyTooLarge, format!("the body exceeds the limit of {max} bytes")))
    }
}

/// Prometheus service discovery: lists this process under the request's host, which is known to be
/// reachable.
fn prometheus_discovery_reply<B>(request: &Request<B>) -> Reply {
    let targets: Vec<&str> = host::of(request).into_iter().collect();
    let groups = serde_json::json!([{ "targets": targets, "labels": { "part": "cerializer" } }]);
    whole(StatusCode::OK, "application/json", groups.to_string())
}
