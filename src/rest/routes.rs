//! Defines the route table, and dispatches requests by path and then by method.

use std::panic::AssertUnwindSafe;
use std::pin::Pin;
use std::sync::{Arc, LazyLock};
use std::time::Instant;

use bytes::Buf;
use connect_access::{Requirement, Role};
use futures_util::{FutureExt, Stream};
use warp::filters::path::FullPath;
use warp::http::{HeaderMap, HeaderValue, Method, Request, StatusCode, header};
use warp::reply::Response;
use warp::{Filter, Rejection, Reply};

use super::access::{AccessPolicy, Client};
use super::admission::{Admission, Demand};
use super::audit::AuditLine;
use super::body::BodyBudget;
use super::call::ApiCall;
use super::copies;
use super::error::{ApiError, ApiResult};
use super::health;
use super::migration;
use super::placement;
use super::promotion;
use super::replication;
use super::response_form::ResponseForm;
use super::slots::Slot;
use super::state::RestState;
use super::target::{self, Query};
use super::verification;
use super::whoami;
use super::{body, cluster, connectors, dry_run, loggers, media, metrics, offsets, origin, plugins, root, tasks};
use super::{dead_letters, topics};
use super::{history, masking};
use crate::peers::gossip_tunnel::GOSSIP_PATH;
use crate::peers::observe::OBSERVE_PATH;
use crate::service::{HerderError, REQUEST_TIMEOUT};
use connect_config::providers::SecretScope;
use connect_failpoints::Failpoint;
use connect_rest_model::VIEW_AGE_HEADER;

/// Defines [`ROUTES`] from one `"path" => METHOD(Role) endpoint, ..;` entry per resource. See [`requirement`] for the
/// roles, and [`handler`] for the extra syntax of writes.
macro_rules! routes {
    ($($path:literal => $($method:ident($($role:tt)+) $endpoint:path $([$($dry_run:tt)+])?),+;)+) => {
        static ROUTES: &[Route] = &[$(Route {
            path: $path,
            endpoints: &[$(
                (Method::$method, requirement!($($role)+), handler!($method $endpoint $([$($dry_run)+])?))
            ),+],
        }),+];
    };
}

/// Builds the [`Requirement`] of one method: `Peer`, `Anyone`, a [`Role`], or a role followed by `+ Records`.
///
/// If the path has a `{connector}`, the caller needs the role on that connector. Otherwise the role on any name pattern
/// is enough, and the endpoint must limit what it returns or changes.
macro_rules! requirement {
    (Peer) => {
        Requirement::Peer
    };
    (Anyone) => {
        Requirement::Anyone
    };
    ($role:ident) => {
        Requirement::Role(Role::$role)
    };
    ($role:ident + Records) => {
        Requirement::RoleAndRecords(Role::$role)
    };
}

/// Builds the [`Handler`] for one method. Every method but GET must state how it handles `?dryRun=true`, or it does not
/// compile:
///
/// * `[dry_run endpoint]` calls that endpoint instead of the real one.
/// * `[no_dry_run]` responds with 400.
macro_rules! handler {
    (GET $endpoint:path) => {
        Handler::Read(|call| Box::pin($endpoint(call)))
    };
    ($method:ident $endpoint:path [dry_run $dry_run:path]) => {
        Handler::Write { real: |call| Box::pin($endpoint(call)), dry_run: Some(|call| Box::pin($dry_run(call))) }
    };
    ($method:ident $endpoint:path [no_dry_run]) => {
        Handler::Write { real: |call| Box::pin($endpoint(call)), dry_run: None }
    };
    ($method:ident $endpoint:path) => {
        compile_error!("a write route needs [dry_run endpoint] or [no_dry_run]")
    };
}

routes! {
    "/"                                            => GET(Monitor) root::info;
    "/health"                                      => GET(Probe) root::health;
    "/metrics"                                     => GET(Monitor) metrics::scrape;
    "/openapi.json"                                => GET(Monitor) root::openapi;
    "/overview"                                    => GET(View) health::overview;
    "/overview/series"                             => GET(View) health::cluster_series;
    "/whoami"                                      => GET(Anyone) whoami::get;
    "/connectors"                                  => GET(View) connectors::list,
                                                      POST(Edit) connectors::create
                                                          [dry_run connectors::dry_run_create];
    "/connectors/{connector}"                      => GET(View) connectors::info,
                                                      DELETE(Edit) connectors::delete
                                                          [dry_run connectors::dry_run_delete];
    "/connectors/{connector}/config"               => GET(View) connectors::config,
                                                      PUT(Edit) connectors::put_config
                                                          [dry_run connectors::dry_run_put],
                                                      PATCH(Edit) connectors::patch_config
                                                          [dry_run connectors::dry_run_patch];
    "/connectors/{connector}/config/validate"      => PUT(Edit) connectors::dry_run_put
                                                          [dry_run connectors::dry_run_put],
                                                      PATCH(Edit) plugins::validate_patch
                                                          [dry_run plugins::validate_patch];
    "/connectors/{connector}/connection-test"      => POST(Edit) connectors::test_connection
                                                          [dry_run connectors::test_connection],
                                                      PATCH(Edit) connectors::test_connection_of_patch
                                                          [dry_run connectors::test_connection_of_patch];
    "/connectors/{connector}/external-resources"   => GET(View) connectors::external_resources;
    "/connectors/{connector}/history"              => GET(View) history::of_connector;
    "/connectors/{connector}/rollback"             => POST(Edit) history::rollback [dry_run history::dry_run_rollback];
    "/connectors/{connector}/offsets"              => GET(View) offsets::list,
                                                      PATCH(Edit) offsets::alter [dry_run offsets::preview_alter],
                                                      DELETE(Edit) offsets::reset [dry_run offsets::preview_reset];
    "/connectors/{connector}/offsets/lookup"       => GET(View) dead_letters::look_up_offsets;
    "/connectors/{connector}/offsets/move"         => POST(Edit) offsets::make_move [dry_run offsets::preview_move];
    "/connectors/{connector}/isolate-failure"      => POST(Operate) dead_letters::isolate_failure [no_dry_run];
    "/connectors/{connector}/dead-letters"         => GET(View) dead_letters::summary;
    "/connectors/{connector}/dead-letters/records" => GET(View) dead_letters::list;
    "/connectors/{connector}/dead-letters/replay"  => GET(View) dead_letters::progress,
                                                      POST(Edit) dead_letters::replay
                                                          [dry_run dead_letters::dry_run_replay],
                                                      DELETE(Edit) dead_letters::cancel [no_dry_run];
    "/connectors/{connector}/migration"            => GET(View) migration::status;
    "/connectors/{connector}/migration/cutover"    => POST(Edit) migration::cut_over
                                                          [dry_run migration::dry_run_cut_over];
    "/connectors/{connector}/migration/comparison" => POST(Edit) migration::compare [no_dry_run];
    "/connectors/{connector}/savepoints"           => GET(View) offsets::savepoints,
                                                      POST(Operate) offsets::create_savepoint [no_dry_run];
    "/connectors/{connector}/savepoints/{name}"    => GET(View) offsets::savepoint,
                                                      DELETE(Edit) offsets::delete_savepoint [no_dry_run];
    "/connectors/{connector}/savepoints/{name}/restore" => POST(Edit) offsets::restore
                                                          [dry_run offsets::preview_restore];
    "/connectors/{connector}/topics"               => GET(View) connectors::topics;
    "/connectors/{connector}/topics/reset"         => PUT(Edit) connectors::reset_topics [no_dry_run];
    "/connectors/{connector}/status"               => GET(View) connectors::status;
    "/connectors/{connector}/health"               => GET(View) health::connector;
    "/connectors/{connector}/age"                  => GET(View) health::copy_age;
    "/connectors/{connector}/publish"              => POST(Operate) health::publish_copy [no_dry_run];
    "/connectors/{connector}/tables"               => GET(View) health::tables;
    "/connectors/{connector}/tables/copy"          => POST(Edit) health::copy_tables [no_dry_run];
    "/connectors/{connector}/tables/dismiss"       => POST(Edit) health::dismiss_marks [no_dry_run];
    "/connectors/{connector}/verification"         => GET(View) verification::status,
                                                      POST(Operate) verification::start [no_dry_run],
                                                      DELETE(Operate) verification::cancel [no_dry_run];
    "/connectors/{connector}/verification/repair"  => POST(Edit) verification::repair [no_dry_run];
    "/connectors/{connector}/series"               => GET(View) health::series;
    "/connectors/{connector}/logs"                 => GET(View) health::logs;
    "/connectors/{connector}/pause"                => PUT(Operate) connectors::pause [no_dry_run];
    "/connectors/{connector}/resume"               => PUT(Operate) connectors::resume [no_dry_run];
    "/connectors/{connector}/stop"                 => PUT(Operate) connectors::stop [no_dry_run];
    "/connectors/{connector}/restart"              => POST(Operate) connectors::restart [no_dry_run];
    "/connectors/{connector}/tap"                  => GET(View + Records) super::tap::poll;
    "/connectors/{connector}/trial"                => POST(View + Records) super::tap::trial
                                                          [dry_run super::tap::trial];
    "/connectors/{connector}/tasks"                => GET(View) tasks::list;
    "/connectors/{connector}/tasks/{task}/status"  => GET(View) tasks::status;
    "/connectors/{connector}/tasks/{task}/restart" => POST(Operate) tasks::restart [no_dry_run];
    "/replications"                                => GET(View) copies::list,
                                                      POST(Edit) replication::create
                                                          [dry_run replication::dry_run_create];
    "/replications/plugins"                        => GET(View) replication::plugins;
    "/replications/{copy}/promotion"               => GET(Edit) promotion::job,
                                                      POST(Edit) promotion::promote [dry_run promotion::dry_run];
    "/replications/{copy}"                         => GET(View) copies::details,
                                                      PATCH(Edit) replication::update
                                                          [dry_run replication::dry_run_update],
                                                      DELETE(Edit) copies::end [dry_run copies::dry_run_end];
    "/replications/{copy}/tables"                  => GET(View) copies::tables;
    "/replications/{copy}/tables/dismiss"          => POST(Edit) copies::dismiss_marks [no_dry_run];
    "/activity"                                    => GET(View) history::activity;
    "/connector-plugins"                           => GET(View) plugins::list;
    "/connector-plugins/{plugin}/config"           => GET(View) plugins::config;
    "/connector-plugins/{plugin}/config/validate"  => PUT(Edit) plugins::validate [dry_run plugins::validate];
    "/topics"                                      => GET(Admin) topics::list,
                                                      POST(Admin + Records) topics::create [no_dry_run];
    "/topics/{topic}"                              => GET(Admin) topics::info,
                                                      PATCH(Admin + Records) topics::alter [no_dry_run],
                                                      DELETE(Admin + Records) topics::delete [no_dry_run];
    "/topics/{topic}/records"                      => GET(Admin + Records) topics::records,
                                                      POST(Admin + Records) topics::produce [no_dry_run];
    "/admin/loggers"                               => GET(Admin) loggers::list;
    "/admin/loggers/{logger}"                      => GET(Admin) loggers::info,
                                                      PUT(Admin) loggers::set [no_dry_run];
    "/cluster"                                     => GET(View) cluster::view;
    "/cluster/checks"                              => GET(View) cluster::checks;
    "/cluster/rebalance"                           => GET(Admin) cluster::rebalance_plan;
    "/cluster/self"                                => GET(Peer) cluster::identity;
    "/cluster/reaches"                             => GET(Peer) cluster::can_reach_worker;
    "/cluster/gossip"                              => POST(Peer) cluster::gossip [no_dry_run];
    "/cluster/observe"                             => POST(Peer) cluster::observe [no_dry_run];
    "/cluster/members/{member}/evict"              => POST(Admin) cluster::evict [no_dry_run];
    "/cluster/members/{member}/drain"              => PUT(Admin) placement::drain [no_dry_run],
                                                      DELETE(Admin) placement::undrain [no_dry_run];
    "/cluster/placement"                           => GET(View) placement::view;
    "/cluster/moves"                               => POST(Admin) placement::move_tasks [no_dry_run],
                                                      DELETE(Admin) placement::unpin_tasks [no_dry_run];
}

/// The paths that ignore the request's `Content-Type`, as in Java. This tolerates scripts that send the same header
/// with all their requests.
const ANY_CONTENT_TYPE_PATHS: [&str; 3] = ["/", "/health", "/metrics"];

/// The last path segments of the routes that change nothing, whatever their method.
const CHECK_SEGMENTS: [&str; 3] = ["/trial", "/validate", "/connection-test"];

/// One resource.
struct Route {
    /// The path pattern. A segment in braces matches any single segment.
    path: &'static str,
    endpoints: &'static [(Method, Requirement, Handler)],
}

/// The endpoints for one method of a resource.
enum Handler {
    Read(Endpoint),
    Write { real: Endpoint, dry_run: Option<Endpoint> },
}

type Endpoint = fn(ApiCall) -> Pin<Box<dyn Future<Output = ApiResult> + Send>>;

/// The segments of a route's path. `None` stands for a parameter.
type PathPattern = Vec<Option<&'static str>>;

static PATTERNS: LazyLock<Vec<(&Route, PathPattern)>> =
    LazyLock::new(|| ROUTES.iter().map(|route| (route, route.pattern())).collect());

/// Returns the path parameters if `segments` match `pattern`.
fn match_pattern(pattern: &[Option<&str>], segments: &[String]) -> Option<Vec<String>> {
    let pairs = || pattern.iter().zip(segments);
    let is_match =
        pattern.len() == segments.len() && pairs().all(|(part, segment)| part.is_none_or(|part| part == segment));

    is_match.then(|| pairs().filter(|(part, _)| part.is_none()).map(|(_, segment)| segment.clone()).collect())
}

impl Route {
    fn pattern(&self) -> PathPattern {
        let parts = self.path.split('/').filter(|part| !part.is_empty());

        parts.map(|part| (!part.starts_with('{')).then_some(part)).collect()
    }

    /// Returns the `Allow` header value: the route's methods, plus OPTIONS, plus HEAD if GET is supported.
    fn allow(&self) -> String {
        let mut methods: Vec<&str> = self.endpoints.iter().map(|(method, ..)| method.as_str()).collect();
        if methods.contains(&"GET") {
            methods.push("HEAD");
        }
        methods.push("OPTIONS");
        methods.sort_unstable();
        methods.join(",")
    }
}

/// Lists the path, method and requirement of every endpoint.
pub fn endpoints() -> impl Iterator<Item = (&'static str, &'static str, Requirement)> {
    ROUTES.iter().flat_map(|route| {
        route.endpoints.iter().map(|(method, requirement, _)| (route.path, method.as_str(), *requirement))
    })
}

/// Lists the path and method of every endpoint that supports `?dryRun=true`.
#[cfg(test)]
pub(super) fn dry_run_endpoints() -> impl Iterator<Item = (&'static str, &'static str)> {
    ROUTES.iter().flat_map(|route| {
        let writes = route.endpoints.iter().filter(|(.., it)| matches!(it, Handler::Write { dry_run: Some(_), .. }));
        writes.map(|(method, ..)| (route.path, method.as_str()))
    })
}

/// How to handle a request, decided before its body is read.
enum Dispatch<T> {
    /// Respond with the allowed methods.
    Options(String),
    /// Read the body and call the endpoint.
    Call(T),
}

/// The entry of the route table that a request is for.
struct Matched {
    route: &'static Route,
    requirement: Requirement,
    handler: &'static Handler,
    params: Vec<String>,
}

impl Matched {
    fn is_audit_logger(&self) -> bool {
        self.route.path == "/admin/loggers/{logger}" && self.params == [connect_access::audit::TARGET]
    }

    /// Returns the connector that the path names.
    fn connector(&self) -> Option<&str> {
        self.param("{connector}")
    }

    fn param(&self, placeholder: &str) -> Option<&str> {
        let mut names = self.route.path.split('/').filter(|part| part.starts_with('{'));
        names.position(|name| name == placeholder).map(|index| self.params[index].as_str())
    }
}

/// The endpoint to call for a request that has passed all checks of its head.
struct Selected {
    /// The path pattern of the route.
    route: &'static str,
    endpoint: Endpoint,
    params: Vec<String>,
    has_content_type: bool,
    is_dry_run: bool,
    has_effect: bool,
    demand: Demand,
}

/// Checks the request head and selects the endpoint. Sets the caller in `audit`.
///
/// The checks run in this order: host (403), path (400, 404), method (405), origin of a write (403), client's
/// machine (403), credentials (401), role (403), content type (415), accepted types (406). The order of path, method and media types matches Java. The
/// origin is checked before the credentials, so that a foreign page cannot make the browser prompt for a password.
/// OPTIONS needs no credentials, because browsers send preflight requests without them.
async fn dispatch(
    (access, client): (&AccessPolicy, &Arc<Client>),
    method: &Method,
    path: &str,
    query: &Query,
    headers: &HeaderMap,
    audit: &mut AuditLine,
) -> Result<Dispatch<Selected>, ApiError> {
    let matched = match find_route(access, method, path, headers)? {
        Dispatch::Options(allow) => return Ok(Dispatch::Options(allow)),
        Dispatch::Call(matched) => matched,
    };
    audit.routed(matched.requirement, !method.is_safe(), matched.connector().or(matched.param("{copy}")));
    if matched.requirement != Requirement::Peer {
        access.check_reach(client, matched.route.path, headers)?;
        audit.caller = Arc::new(access.identify(client, headers, audit).await?);
        access.authorize(&audit.caller, matched.requirement, matched.connector(), headers)?;
    }
    if method == Method::PUT && matched.is_audit_logger() {
        audit.announce_level_change();
    }
    select(matched, path, query, headers).map(Dispatch::Call)
}

/// Performs the checks that precede authentication.
fn find_route(
    access: &AccessPolicy,
    method: &Method,
    path: &str,
    headers: &HeaderMap,
) -> Result<Dispatch<Matched>, ApiError> {
    origin::check_host(headers, &access.hosts)?;
    let segments = target::segments(path)?;
    let (route, params) = PATTERNS
        .iter()
        .filter_map(|(route, pattern)| Some((*route, match_pattern(pattern, &segments)?)))
        .find(|(route, _)| access.endpoints.includes(route.path))
        .ok_or_else(|| ApiError::not_found(format!("there is no resource {path}{}", proxy_hint(&segments))))?;
    if method == Method::OPTIONS {
        return Ok(Dispatch::Options(route.allow()));
    }
    let effective_method = if method == Method::HEAD { &Method::GET } else { method };
    let Some((_, requirement, handler)) = route.endpoints.iter().find(|(method, ..)| method == effective_method) else {
        let allow = route.allow();
        let message = format!("{path} does not support the method {method}; allowed methods: {allow}");
        return Err(ApiError::method_not_allowed(message, allow));
    };
    if matches!(handler, Handler::Write { .. }) {
        origin::check_write(method, headers, &access.origins)?;
    }
    Ok(Dispatch::Call(Matched { route, requirement: *requirement, handler, params }))
}

/// Performs the checks that follow authorization.
fn select(matched: Matched, path: &str, query: &Query, headers: &HeaderMap) -> Result<Selected, ApiError> {
    let Matched { route, requirement, handler, params } = matched;
    let has_content_type = ANY_CONTENT_TYPE_PATHS.contains(&route.path) || media::check_content_type(headers)?;
    if route.path != "/metrics" {
        media::check_accept(headers)?;
    }
    masking::check_parameter(query)?;
    let (endpoint, is_dry_run) = match *handler {
        Handler::Write { dry_run: endpoint, .. } if dry_run::is_requested(path, query)? => {
            (endpoint.ok_or_else(dry_run::unsupported)?, true)
        }
        Handler::Read(endpoint) | Handler::Write { real: endpoint, .. } => (endpoint, false),
    };
    let is_check = CHECK_SEGMENTS.iter().any(|segment| route.path.ends_with(segment));
    let has_effect = matches!(handler, Handler::Write { .. }) && !is_dry_run && !is_check;
    let demand = Demand::of(route.path, requirement, query);
    Ok(Selected { route: route.path, endpoint, params, has_content_type, is_dry_run, has_effect, demand })
}

/// Returns a hint for an unknown path that a proxy may have rewritten.
fn proxy_hint(segments: &[String]) -> &'static str {
    match segments.iter().position(|segment| segment == "connectors") {
        Some(0) if segments.len() > 2 => {
            "; encode a slash in a connector name as %2F, and make sure that no proxy decodes it"
        }
        Some(1..) => "; configure the proxy to strip the prefix before /connectors",
        _ => "",
    }
}

/// Returns the response to a request whose target is only a host, as in `CONNECT host:1`.
pub(super) fn missing_path_response<B>(request: &Request<B>) -> Response {
    let (method, target) = (request.method(), request.uri());
    ApiError::bad_request(format!("{method} {target} has no path; this server is not a proxy"))
        .close_connection()
        .into_response()
}

/// Returns the API as a single warp filter. The filter never rejects; errors are converted to responses.
pub(super) fn api(
    state: RestState,
) -> impl Filter<Extract = (Response,), Error = Rejection> + Clone + Send + Sync + 'static {
    let budget = BodyBudget::new(&state.limits);
    let admission = Arc::new(Admission::new(&state.limits));
    let state = Arc::new(state);
    let query = warp::query::raw().or(warp::any().map(String::new)).unify();
    warp::method()
        .and(warp::path::full())
        .and(query)
        .and(warp::header::headers_cloned())
        .and(warp::body::stream())
        .and(warp::ext::get::<Arc<Slot>>())
        .and(warp::ext::get::<Arc<Client>>())
        .then(move |method, path, query, headers, body, slot, client| {
            let context = ConnectionContext {
                state: state.clone(),
                budget: budget.clone(),
                admission: admission.clone(),
                slot,
                client,
            };
            async move { respond(context, method, path, query, headers, body).await }
        })
}

/// The listener and connection state that a request needs.
struct ConnectionContext {
    state: Arc<RestState>,
    budget: BodyBudget,
    admission: Arc<Admission>,
    slot: Arc<Slot>,
    client: Arc<Client>,
}

/// Handles and logs a request. Always produces a response, even if the endpoint panics.
async fn respond(
    context: ConnectionContext,
    method: Method,
    path: FullPath,
    query: String,
    headers: HeaderMap,
    body: impl Stream<Item = Result<impl Buf, warp::Error>> + Send,
) -> Response {
    let started_at = Instant::now();
    let path = path.as_str();
    let extra_headers = context.state.extra_headers.for_request(&method, &headers);
    let mut audit = AuditLine::new(&context.client, &method, path, &headers);
    let handled = handle(context, &method, path, &query, headers, body, &mut audit);
    let handled = AssertUnwindSafe(handled).catch_unwind().await;
    let mut response = match handled {
        Ok(Ok(response)) => response,
        Ok(Err(error)) => {
            tracing::debug!(%method, path, status = error.status.as_u16(), error = error.message, "request failed");
            audit.failed(&error);
            error.into_response()
        }
        Err(_) => {
            tracing::error!(%method, path, "the endpoint panicked");
            let message = "the endpoint panicked; see the worker log for details";
            ApiError::new(StatusCode::INTERNAL_SERVER_ERROR, message).into_response()
        }
    };
    audit.finish(&response);
    let (status, ms) = (response.status().as_u16(), started_at.elapsed().as_millis() as u64);
    // These lines quote no connector, so its secrets could only garble their paths.
    SecretScope::for_request().enter(|| {
        if method.is_safe() || path == GOSSIP_PATH || path == OBSERVE_PATH {
            tracing::debug!(%method, path, status, ms, "request completed");
        } else {
            let dry_run = response.headers().contains_key(dry_run::HEADER).then_some(true);
            tracing::info!(%method, path, status, ms, dry_run, "request completed");
        }
    });
    // Add the endpoint's own headers last, so that they take precedence.
    let endpoint_headers = std::mem::replace(response.headers_mut(), extra_headers);
    response.headers_mut().extend(endpoint_headers);
    response
}

async fn handle(
    ConnectionContext { state, budget, admission, slot, client }: ConnectionContext,
    method: &Method,
    path: &str,
    query: &str,
    headers: HeaderMap,
    body: impl Stream<Item = Result<impl Buf, warp::Error>> + Send,
    audit: &mut AuditLine,
) -> ApiResult {
    Failpoint::RestHandler.hit();
    if state.ui.serves(path) {
        let file = async {
            origin::check_host(&headers, &state.access.hosts)?;
            state.access.check_reach(&client, "/ui/", &headers)?;
            state.ui.respond(method, path, &headers).await
        };
        return match file.await {
            Err(rejection) => Err(body::discard(body, &headers, &state.limits, rejection).await),
            response => response,
        };
    }
    let query = Query::parse(query);
    let dispatched = dispatch((&state.access, &client), method, path, &query, &headers, audit).await;
    let Selected { route, endpoint, params, has_content_type, is_dry_run, has_effect, demand } = match dispatched {
        Ok(Dispatch::Call(selected)) => selected,
        Ok(Dispatch::Options(allow)) => return Ok(options_response(allow)),
        Err(rejection) => return Err(body::discard(body, &headers, &state.limits, rejection).await),
    };
    let body = body::read(body, &headers, &state.limits, &budget).await?;
    if !has_content_type && !body.is_empty() {
        return Err(media::missing_content_type());
    }
    let too_many_connections = || HerderError::Unavailable("the listener has too many connections; retry later".into());
    let _busy = slot.try_mark_busy().ok_or_else(too_many_connections)?;
    let ticket = admission.admit(&audit.caller, demand).await?;
    let service = state.service.clone().with_author(history::author(audit.caller.clone(), &headers)?);
    let form = ResponseForm::of(route, &headers);
    let caller = audit.caller.clone();
    let call = ApiCall { state, service: service.clone(), caller, params, query, headers, body, form };
    let result = tokio::time::timeout(REQUEST_TIMEOUT, endpoint(call)).await.map_err(|_| HerderError::Timeout)?;

    let view_age_ms = service.old_view_age().map(|age| age.as_millis() as u64);
    let mut response = result.map_err(|error| form.apply(error).with_view_age(view_age_ms))?;
    if let Some(age_ms) = view_age_ms {
        response.headers_mut().insert(VIEW_AGE_HEADER, age_ms.into());
    }
    if is_dry_run {
        response.headers_mut().insert(dry_run::HEADER, HeaderValue::from_static("true"));
    }
    if has_effect { Ok(response) } else { ticket.hold_until_sent(response).await }
}

fn options_response(allow: String) -> Response {
    let mut response = allow.clone().into_response();
    response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static("text/plain"));
    if let Ok(allow) = HeaderValue::try_from(allow) {
        response.headers_mut().insert(header::ALLOW, allow);
    }
    response
}

#[cfg(test)]
mod tests {
    use super::*;

    fn status(method: Method, path: &str) -> Result<Vec<String>, u16> {
        match find_route(&AccessPolicy::default(), &method, path, &HeaderMap::new()) {
            Ok(Dispatch::Call(Matched { params, .. })) => Ok(params),
            Ok(Dispatch::Options(allow)) => Ok(vec![allow]),
            Err(error) => Err(error.status.as_u16()),
        }
    }

    #[test]
    fn path_is_checked_before_method() {
        let ok = |params: &[&str]| Ok(params.iter().map(|p| p.to_string()).collect::<Vec<_>>());
        assert_eq!(status(Method::GET, "/"), ok(&[]));
        assert_eq!(status(Method::HEAD, "/connectors/a/"), ok(&["a"]));
        assert_eq!(status(Method::POST, "/connectors/a%20b/tasks/7/restart"), ok(&["a b", "7"]));
        assert_eq!(status(Method::GET, "/connectors/status/status"), ok(&["status"]));
        assert_eq!(status(Method::OPTIONS, "/connectors/a/config"), ok(&["GET,HEAD,OPTIONS,PATCH,PUT"]));
        assert_eq!(status(Method::OPTIONS, "/connectors/a/pause"), ok(&["OPTIONS,PUT"]));
        assert_eq!(status(Method::HEAD, "/connectors/a/pause"), Err(405));
        assert_eq!(status(Method::PUT, "/connectors"), Err(405));
        assert_eq!(status(Method::TRACE, "/"), Err(405));
        assert_eq!(status(Method::POST, "/connectors/a"), Err(405));
        assert_eq!(status(Method::PUT, "/connectors/a/nope"), Err(404));
        assert_eq!(status(Method::OPTIONS, "/nope"), Err(404));
        assert_eq!(status(Method::GET, "/CONNECTORS"), Err(404));
        assert_eq!(status(Method::GET, "/connectors/a/tasks/0"), Err(404));
        assert_eq!(status(Method::GET, "/connectors/a/tasks-config"), Err(404));
        assert_eq!(status(Method::DELETE, "/connectors//"), Err(400));
    }

    #[test]
    fn not_found_error_hints_at_proxy_rewrites() {
        for (path, end) in [
            ("/connectors/orders/2024/config", "%2F, and make sure that no proxy decodes it"),
            ("/connect/connectors", "before /connectors"),
            ("/nope", "no resource /nope"),
        ] {
            let error = find_route(&AccessPolicy::default(), &Method::GET, path, &HeaderMap::new()).err().unwrap();
            assert!(error.status == StatusCode::NOT_FOUND && error.message.ends_with(end), "{}", error.message);
        }
        assert_eq!(status(Method::GET, "/connectors/orders%2F2024/config"), Ok(vec!["orders/2024".to_owned()]));
    }

    #[test]
    fn content_type_is_checked_before_accept() {
        let mut headers = HeaderMap::new();
        headers.insert(header::ACCEPT, HeaderValue::from_static("text/html"));
        let status = |headers: &HeaderMap, path| {
            find_route(&AccessPolicy::default(), &Method::GET, path, headers)
                .and_then(|found| match found {
                    Dispatch::Call(matched) => select(matched, path, &Query::default(), headers).map(drop),
                    Dispatch::Options(_) => unreachable!("the method is GET"),
                })
                .map_err(|e| e.status.as_u16())
        };
        assert_eq!(status(&headers, "/"), Err(406));
        assert_eq!(status(&headers, "/metrics"), Ok(()));
        headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("text/plain"));
        assert_eq!(status(&headers, "/connectors"), Err(415));
        assert_eq!(status(&headers, "/nope"), Err(404));
        headers.remove(header::ACCEPT);
        assert_eq!(["/", "/health", "/metrics"].map(|path| status(&headers, path)), [Ok(()); 3]);
    }
}
