//! Handles the `/connectors` endpoints, except those for tasks and offsets.

use std::collections::BTreeMap;

use warp::http::{HeaderValue, StatusCode, header};
use warp::reply::Response;

use super::body::{self, ConnectorConfig};
use super::call::ApiCall;
use super::conditions::{self, with_etag};
use super::error::{ApiError, ApiResult};
use super::responses::{empty, json, ok};
use super::target;
use crate::service::{ConnectorChange, DryRun, HerderResult, Precondition, RestartRequest, TrialConfig};
use connect_access::Role;
use connect_config::warnings;
use connect_rest_model::{ActiveTopics, ConnectorInfo, DryRunResponse, ExternalResources};
use connect_storage::config_records::TargetState;

/// The setting that repeats the connector's name.
const NAME_SETTING: &str = "name";

/// Lists connector names. With `?expand=info`, `status`, `change` or `target_state`, returns a map from each name to
/// the requested details. As in Java, any `expand` parameter selects the map, and unknown values are ignored.
pub(super) async fn list(call: ApiCall) -> ApiResult {
    if call.query.all("expand").next().is_none() {
        let mut names = call.service().connectors().await?;
        names.retain(|name| call.caller.can(Role::View, name));
        return ok(&names);
    }
    let [info, status, target_state] =
        ["info", "status", "target_state"].map(|part| call.query.all("expand").any(|requested| requested == part));
    // Masking a status requires the configuration.
    let needs_info = info || (status && call.hides_some_secrets());
    // Fetch the changes first. If a connector is changed in between, its ETag is then outdated and matches nothing.
    let has_changes = call.query.all("expand").any(|requested| requested == "change");
    let mut changes = if has_changes { call.service().latest_changes().await? } else { BTreeMap::new() };
    // Use one service call for all connectors: each call reads the internal topics to the end, and waits if the brokers
    // are down.
    let mut connectors = call.service().expanded_connectors(needs_info, status).await?;
    connectors.retain(|name, _| call.caller.can(Role::View, name));
    for (name, connector) in &mut connectors {
        if let (Some(info), Some(status)) = (&connector.info, &mut connector.status) {
            call.text_mask(name, &info.config).mask_status(status);
        }
        connector.change = changes.remove(name);
        connector.target_state.take_if(|_| !target_state);
        connector.info = connector.info.take().filter(|_| info).map(|info| call.masked_info(info));
    }
    ok(&call.form.apply(connectors))
}

/// Parses the name, configuration and initial state from the body of a create request.
fn parse_create(call: &ApiCall) -> Result<(String, ConnectorConfig, Option<TargetState>), ApiError> {
    let request = body::create_request(&call.body)?;
    // Trim the name in the same way as Java's `String.trim`.
    let name = request.name.as_deref().unwrap_or("").trim_matches(|c| c <= ' ').to_owned();
    call.caller.require(Role::Edit, &name)?;
    let initial_state = match request.initial_state {
        None => None,
        Some(text) => Some(target_state(&text)?),
    };
    let mut config = request.config;
    check_and_set_name(&mut config, &name)?;
    Ok((name, config, initial_state))
}

/// Creates a connector and responds with 201 and a `Location` header.
pub(super) async fn create(call: ApiCall) -> ApiResult {
    let (name, ConnectorConfig(config), initial_state) = parse_create(&call)?;
    let warnings = warnings::for_connector(&config);
    let info = call.masked_info(call.service().create_connector(name, config, initial_state).await?);
    log_warnings(&warnings, &info);
    Ok(created_response(&call, &info))
}

/// Logs the config warnings after a successful write. If the configuration is rejected, the error response includes
/// them instead.
fn log_warnings(warnings: &[String], written: &ConnectorInfo) {
    for warning in warnings {
        tracing::warn!(connector = written.name, "{warning}");
    }
}

fn target_state(text: &str) -> Result<TargetState, ApiError> {
    match text.to_ascii_uppercase().as_str() {
        "RUNNING" => Ok(TargetState::Started),
        "PAUSED" => Ok(TargetState::Paused),
        "STOPPED" => Ok(TargetState::Stopped),
        _ => Err(ApiError::bad_request(format!("unknown initial_state {text:?}; expected RUNNING, PAUSED or STOPPED"))),
    }
}

/// Checks that the `name` setting matches the connector name in the request, and adds the setting if it is missing
/// (Java: `ConnectorsResource.checkAndPutConnectorConfigName`).
fn check_and_set_name(config: &mut ConnectorConfig, name: &str) -> Result<(), ApiError> {
    check_name(config, name)?;
    config.0.insert(NAME_SETTING.to_owned(), Some(name.to_owned()));
    Ok(())
}

pub(super) fn check_name(config: &ConnectorConfig, name: &str) -> Result<(), ApiError> {
    match config.0.get(NAME_SETTING) {
        Some(Some(other)) if other != name => Err(ApiError::bad_request(format!(
            "the setting 'name' is {other:?}, but the request is for connector {name:?}; use the same name or omit \
             the setting"
        ))),
        _ => Ok(()),
    }
}

fn created_response(call: &ApiCall, info: &ConnectorInfo) -> Response {
    let mut response = json(StatusCode::CREATED, info);
    let base_url = target::base_url(&call.headers, call.state.tls.is_some());
    let base_url = base_url.unwrap_or_else(|| call.state.advertised_url.clone());
    let location = format!("{base_url}/connectors/{}", target::encode_segment(&info.name));
    match HeaderValue::from_bytes(location.as_bytes()) {
        Ok(location) => {
            response.headers_mut().insert(header::LOCATION, location);
        }
        Err(_) => tracing::warn!(
            advertised_url = call.state.advertised_url,
            "the advertised URL is not a valid header value; omitting the Location header"
        ),
    }
    with_etag(response, info.version)
}

/// Returns the configuration and tasks. The ETag covers only the configuration, so tasks can change under the same
/// ETag.
pub(super) async fn info(call: ApiCall) -> ApiResult {
    info_response(&connector_info(&call).await?)
}

fn info_response(info: &ConnectorInfo) -> ApiResult {
    Ok(with_etag(ok(info)?, info.version))
}

/// Returns only the configuration.
pub(super) async fn config(call: ApiCall) -> ApiResult {
    let info = connector_info(&call).await?;
    Ok(with_etag(ok(&info.config)?, info.version))
}

async fn connector_info(call: &ApiCall) -> HerderResult<ConnectorInfo> {
    Ok(call.masked_info(call.service().connector_info(call.name().into()).await?))
}

fn parse_put(call: &ApiCall) -> Result<(ConnectorConfig, Precondition), ApiError> {
    let precondition = conditions::for_put(&call.headers)?;
    let mut config = body::connector_config(&call.body)?;
    check_and_set_name(&mut config, call.name())?;
    Ok((config, precondition))
}

fn parse_patch(call: &ApiCall) -> Result<(ConnectorConfig, Precondition), ApiError> {
    let precondition = conditions::for_patch_or_delete(&call.headers)?;
    let changes = body::connector_config(&call.body)?;
    check_name(&changes, call.name())?;
    Ok((changes, precondition))
}

/// Creates (201) or replaces (200) a configuration.
pub(super) async fn put_config(call: ApiCall) -> ApiResult {
    let (ConnectorConfig(config), precondition) = parse_put(&call)?;
    let warnings = warnings::for_connector(&config);
    let (is_new, info) = call.service().put_config(call.name().into(), config, precondition).await?;
    log_warnings(&warnings, &info);
    let info = call.masked_info(info);
    if is_new { Ok(created_response(&call, &info)) } else { info_response(&info) }
}

/// Changes individual settings; a null value removes the setting (KIP-477). The name cannot be changed, because the
/// connector would then use another connector's consumer group and offsets.
pub(super) async fn patch_config(call: ApiCall) -> ApiResult {
    let (ConnectorConfig(changes), precondition) = parse_patch(&call)?;
    let warnings = warnings::for_settings(&changes);
    let info = call.service().patch_config(call.name().into(), changes, precondition).await?;
    log_warnings(&warnings, &info);
    info_response(&call.masked_info(info))
}

pub(super) async fn delete(call: ApiCall) -> ApiResult {
    let precondition = conditions::for_patch_or_delete(&call.headers)?;

    match call.query.parsed("dropResources", "true or false", |text| text.parse::<bool>().ok())? {
        Some(true) => call.service().delete_with_resources(call.name().into(), precondition).await?,
        _ => call.service().delete_connector(call.name().into(), precondition).await?,
    }
    Ok(empty(StatusCode::NO_CONTENT))
}

pub(super) async fn external_resources(call: ApiCall) -> ApiResult {
    ok(&ExternalResources { resources: call.service().external_resources(call.name().into()).await? })
}

/// Handles a dry run of `create`.
pub(super) async fn dry_run_create(call: ApiCall) -> ApiResult {
    let (name, ConnectorConfig(config), _) = parse_create(&call)?;
    dry_run(&call, &name, ConnectorChange::Create(config)).await
}

/// Handles a dry run of `put_config`. It also has a path of its own, for clients that cannot rule out a worker that
/// would ignore `?dryRun=true` and write the configuration.
pub(super) async fn dry_run_put(call: ApiCall) -> ApiResult {
    let (ConnectorConfig(config), precondition) = parse_put(&call)?;
    dry_run(&call, call.name(), ConnectorChange::Put(config, precondition)).await
}

/// Handles a dry run of `patch_config`.
pub(super) async fn dry_run_patch(call: ApiCall) -> ApiResult {
    let (ConnectorConfig(changes), precondition) = parse_patch(&call)?;
    dry_run(&call, call.name(), ConnectorChange::Patch(changes, precondition)).await
}

/// Handles a dry run of `delete`.
pub(super) async fn dry_run_delete(call: ApiCall) -> ApiResult {
    dry_run(&call, call.name(), ConnectorChange::Delete(conditions::for_patch_or_delete(&call.headers)?)).await
}

/// Responds 200 with what the change would do, or with the error that the real request would get.
async fn dry_run(call: &ApiCall, name: &str, change: ConnectorChange) -> ApiResult {
    let DryRun { action, config, warnings } = call.service().dry_run(name.into(), change).await?;
    let warnings = warnings.into_iter().map(super::plugins::validation_warning).collect();
    let config = call.masked_config(name, config);
    let message = "This was a dry run: all checks passed, and nothing was changed";
    ok(&DryRunResponse { dry_run: true, action, name: name.into(), config, message: message.into(), warnings })
}

/// Tests the configuration in the body, or the stored one if the body is empty. Failed checks are not an error.
pub(super) async fn test_connection(call: ApiCall) -> ApiResult {
    if call.body.is_empty() {
        return connection_test(&call, TrialConfig::Stored).await;
    }

    let config = body::connector_config(&call.body)?;
    check_name(&config, call.name())?;
    connection_test(&call, TrialConfig::Supplied(config.0)).await
}

/// Tests the stored configuration with the changes in the body, so that a client need not read the stored secrets.
pub(super) async fn test_connection_of_patch(call: ApiCall) -> ApiResult {
    let changes = body::connector_config(&call.body)?;
    check_name(&changes, call.name())?;
    connection_test(&call, TrialConfig::Patched(changes.0)).await
}

async fn connection_test(call: &ApiCall, config: TrialConfig) -> ApiResult {
    ok(&call.service().test_connection(call.name().into(), config).await?)
}

/// Returns the status of the connector and its tasks.
pub(super) async fn status(call: ApiCall) -> ApiResult {
    let mut status = call.service().connector_status(call.name().into()).await?;
    call.secret_texts(call.name()).await?.mask_status(&mut status);
    ok(&call.form.apply(status))
}

/// Returns the topics that the connector has used. As in Java, the list is empty for an unknown connector.
pub(super) async fn topics(call: ApiCall) -> ApiResult {
    let (name, topics) = (call.name(), call.service().active_topics(call.name().into()).await?);
    ok(&BTreeMap::from([(name, ActiveTopics { topics })]))
}

/// Resets the connector's active topics and responds with 202.
pub(super) async fn reset_topics(call: ApiCall) -> ApiResult {
    call.service().reset_active_topics(call.name().into()).await?;
    Ok(empty(StatusCode::ACCEPTED))
}

/// Pauses the connector and responds with 202. Its tasks are kept but process no records.
pub(super) async fn pause(call: ApiCall) -> ApiResult {
    set_target_state(call, TargetState::Paused, StatusCode::ACCEPTED).await
}

/// Resumes a paused or stopped connector and responds with 202.
pub(super) async fn resume(call: ApiCall) -> ApiResult {
    set_target_state(call, TargetState::Started, StatusCode::ACCEPTED).await
}

/// Stops the connector, which removes its tasks, and responds with 204 (KIP-875).
pub(super) async fn stop(call: ApiCall) -> ApiResult {
    set_target_state(call, TargetState::Stopped, StatusCode::NO_CONTENT).await
}

async fn set_target_state(call: ApiCall, target: TargetState, status: StatusCode) -> ApiResult {
    call.service().set_target_state(call.name().into(), target).await?;
    Ok(empty(status))
}

/// Without options, restarts only the connector and responds with 204. With `includeTasks` or `onlyFailed`, responds
/// with 202 and the states that the restart leads to (KIP-745).
pub(super) async fn restart(call: ApiCall) -> ApiResult {
    let request = RestartRequest {
        include_tasks: call.query.flag("includeTasks", false),
        only_failed: call.query.flag("onlyFailed", false),
    };
    if request == RestartRequest::default() {
        call.service().restart_connector(call.name().into()).await?;
        return Ok(empty(StatusCode::NO_CONTENT));
    }
    let mask = call.secret_texts(call.name()).await?;
    let mut status = call.service().restart(call.name().into(), request).await?;
    mask.mask_status(&mut status);
    Ok(json(StatusCode::ACCEPTED, &call.form.apply(status)))
}

#[cfg(test)]
pub(super) mod openapi;
