//! Handles the endpoint that hands the target of a copy over to the application.

use connect_rest_model::PromotionRequest;

use super::body::parse_object;
use super::call::ApiCall;
use super::error::ApiResult;
use super::responses::ok;

pub(super) async fn promote(call: ApiCall) -> ApiResult {
    respond(&call, false).await
}

pub(super) async fn job(call: ApiCall) -> ApiResult {
    ok(&call.service().promotion_job(call.name().into()).await?)
}

pub(super) async fn dry_run(call: ApiCall) -> ApiResult {
    respond(&call, true).await
}

async fn respond(call: &ApiCall, is_dry_run: bool) -> ApiResult {
    let request = match call.body.is_empty() {
        true => PromotionRequest::default(),
        false => parse_object(&call.body, r#"{"checkpoint": ".."}"#)?,
    };

    ok(&call.service().promote(call.name().into(), request, is_dry_run).await?)
}

#[cfg(test)]
pub(super) mod openapi;
