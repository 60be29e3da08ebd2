//! Handles the requests under `/replications`.

use super::body::parse_object;
use super::call::ApiCall;
use super::conditions;
use super::error::ApiResult;
use super::responses::ok;

const SHAPE: &str = r#"{"source": {"url": ...}, "target": {"url": ...}}"#;
const OPTIONS_SHAPE: &str = r#"{"tables": ...}"#;

pub(super) async fn create(call: ApiCall) -> ApiResult {
    ok(&call.service().replicate(parse_object(&call.body, SHAPE)?, false).await?)
}

pub(super) async fn dry_run_create(call: ApiCall) -> ApiResult {
    ok(&call.service().replicate(parse_object(&call.body, SHAPE)?, true).await?)
}

pub(super) async fn update(call: ApiCall) -> ApiResult {
    respond_to_update(call, false).await
}

pub(super) async fn dry_run_update(call: ApiCall) -> ApiResult {
    respond_to_update(call, true).await
}

async fn respond_to_update(call: ApiCall, is_dry_run: bool) -> ApiResult {
    let options = parse_object(&call.body, OPTIONS_SHAPE)?;
    let precondition = conditions::for_patch_or_delete(&call.headers)?;

    ok(&call.service().update_copy(call.name().into(), options, precondition, is_dry_run).await?)
}

pub(super) async fn plugins(call: ApiCall) -> ApiResult {
    ok(&call.service().copy_plugins().await?)
}

#[cfg(test)]
pub(super) mod openapi;
