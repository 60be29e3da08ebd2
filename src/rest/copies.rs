//! Handles the requests that read or end an existing copy. The service checks the role on both of its connectors.

use super::body::parse_object;
use super::call::ApiCall;
use super::error::ApiResult;
use super::responses::ok;

pub(super) async fn list(call: ApiCall) -> ApiResult {
    ok(&call.service().copies().await?)
}

pub(super) async fn details(call: ApiCall) -> ApiResult {
    ok(&call.service().copy_details(call.name().into()).await?)
}

pub(super) async fn tables(call: ApiCall) -> ApiResult {
    ok(&call.service().tables_of_copy(call.name().into()).await?)
}

pub(super) async fn dismiss_marks(call: ApiCall) -> ApiResult {
    let request = parse_object(&call.body, r#"{"tables": [".."]}"#)?;

    ok(&call.service().dismiss_marks_of_copy(call.name().into(), request).await?)
}

pub(super) async fn end(call: ApiCall) -> ApiResult {
    respond_to_end(call, false).await
}

pub(super) async fn dry_run_end(call: ApiCall) -> ApiResult {
    respond_to_end(call, true).await
}

async fn respond_to_end(call: ApiCall, is_dry_run: bool) -> ApiResult {
    // Ignoring the spelling of the connectors' route would drop a slot that should stay.
    let flag = |name| call.query.parsed(name, "true or false", |text| text.parse::<bool>().ok());
    let drops_resources = flag("drop_resources")?.or(flag("dropResources")?).unwrap_or(true);

    ok(&call.service().end_copy(call.name().into(), drops_resources, is_dry_run).await?)
}

#[cfg(test)]
pub(super) mod openapi;
