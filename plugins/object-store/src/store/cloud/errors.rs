//! Decides whether a failed request is worth repeating, and explains what the user can do about it.

use std::error::Error;

use object_store::client::{HttpError, HttpErrorKind};

use crate::store::StoreErrorKind::{Conflict, NotFound, Permanent, Transient, UploadLost};
use crate::store::{Fault, StoreError, StoreErrorKind};

const MAX_EXPLANATION_CHARS: usize = 400;

pub(super) const TOO_SHORT: &str = "the file is shorter than expected; check that no other program changes it";

/// The error codes that ask for a later attempt, whatever their status.
const TRANSIENT_CODES: &str = "BadDigest ConditionalRequestConflict IncompleteBody InternalError \
    KMS.ThrottlingException OperationAborted OperationTimedOut RequestLimitExceeded RequestTimeout ServerBusy \
    ServiceUnavailable SlowDown Throttling ThrottlingException XAmzContentSHA256Mismatch";

/// The facts that differ between the cloud services.
pub(in crate::store) struct Service {
    pub min_part_size: usize,
    pub max_parts: usize,
    /// Whether parts belong to an upload with an ID, which can be aborted. In Azure, they belong to the path.
    pub has_upload_ids: bool,
    /// Whether completing an upload and deleting take preconditions, which need not be signed.
    pub has_preconditions: bool,
    /// Whether an object with `Content-Encoding: gzip` is decompressed for a client that does not accept gzip.
    pub transcodes: bool,
    /// The service's word for a bucket.
    pub bucket: &'static str,
    pub credential_settings: &'static str,
    pub permission: fn(Action) -> &'static str,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::store) enum Action {
    Read,
    List,
    Write,
    /// Starting a multipart upload, or writing a part.
    Upload,
    Publish,
    Abort,
    Delete,
    BulkDelete,
}

impl Action {
    pub(super) fn verb(self) -> &'static str {
        match self {
            Action::Read => "read",
            Action::List => "list",
            Action::Write => "write",
            Action::Upload => "upload",
            Action::Publish => "publish",
            Action::Abort => "abort the upload of",
            Action::Delete | Action::BulkDelete => "delete",
        }
    }
}

/// A response that reports a failure.
#[derive(Debug)]
pub(super) struct Rejection {
    status: u16,
    code: String,
    explanation: String,
    /// The actual region of an S3 bucket.
    region: Option<String>,
    /// Whether it is the response to a `HEAD` request, which has no body.
    is_head: bool,
    /// Whether it comes from a token endpoint.
    is_login: bool,
}

/// Returns the text of the first element with the given name.
fn element<'a>(xml: &'a str, name: &str) -> Option<&'a str> {
    Some(xml.split_once(&format!("<{name}>"))?.1.split_once('<')?.0.trim())
}

pub(super) fn is_error_document(body: &[u8]) -> bool {
    let text = std::str::from_utf8(body).unwrap_or_default().trim_start();
    let root =
        text.strip_prefix("<?").and_then(|rest| rest.split_once("?>")).map_or(text, |(_, root)| root.trim_start());
    root.starts_with("<Error>") || root.starts_with("<Error ")
}

impl Rejection {
    pub fn new<'a>(
        status: u16,
        is_head: bool,
        is_login: bool,
        header: impl Fn(&str) -> Option<&'a str>,
        body: &[u8],
    ) -> Self {
        let xml = String::from_utf8_lossy(body);
        let json: serde_json::Value = serde_json::from_slice(body).unwrap_or_default();
        let code = element(&xml, "Code").or(header("x-ms-error-code")).or(json["error"].as_str());
        // Only these fields are kept. Others repeat the request, with its session token and signature.
        let explanation = element(&xml, "Details").or(element(&xml, "Message")).or(json["error_description"].as_str());
        let explanation = explanation.or(json["error"]["message"].as_str()).and_then(|text| text.lines().next());
        Rejection {
            status,
            code: code.unwrap_or_default().to_owned(),
            explanation: explanation.unwrap_or_default().trim_end_matches('.').to_owned(),
            region: header("x-amz-bucket-region").or(element(&xml, "Region")).map(str::to_owned),
            is_head,
            is_login,
        }
    }

    fn fault(&self) -> Fault {
        match (self.status, self.code.as_str()) {
            _ if self.is_login => Fault::Credentials,
            (_, "InvalidObjectState" | "BlobArchived" | "BlobBeingRehydrated") => Fault::File,
            (_, "NoSuchBucket" | "ContainerNotFound" | "FilesystemNotFound" | "InvalidBucketName") => Fault::Bucket,
            (301 | 307, _) | (_, "AuthorizationHeaderMalformed" | "IllegalLocationConstraintException") => {
                Fault::Region
            }
            (401, _)
            | (_, "InvalidAccessKeyId" | "SignatureDoesNotMatch" | "InvalidToken" | "AuthenticationFailed")
            | (_, "ExpiredToken" | "TokenRefreshRequired") => Fault::Credentials,
            (403, code) if code != "RequestTimeTooSkewed" => Fault::Permission,
            _ => Fault::Other,
        }
    }

    fn diagnose(&self, action: Action, service: &Service) -> (StoreErrorKind, Login, String) {
        let Service { bucket, credential_settings, permission, .. } = service;
        let check_credentials = format!("check {credential_settings}");
        let plain = |kind, remedy: &str| (kind, Login::Fine, remedy.to_owned());
        match (self.status, self.code.as_str()) {
            (501, _) => plain(Permanent, "use a service that supports this request"),
            (_, "ConditionalRequestConflict") if action == Action::Publish => plain(UploadLost, ""),
            (408 | 429 | 500.., _) => plain(Transient, ""),
            (_, code) if TRANSIENT_CODES.split(' ').any(|other| other == code) => plain(Transient, ""),
            _ if self.is_login => (Permanent, Login::Rejected, check_credentials),
            (_, "ExpiredToken" | "TokenRefreshRequired") => {
                (Transient, Login::Expired, format!("if this persists, {check_credentials}"))
            }
            // This is how S3 reports an expired token when it cannot send a body.
            (400, "") if self.is_head => (Transient, Login::Expired, String::new()),
            // A process that was paused after signing a request gets this too.
            (_, "RequestTimeTooSkewed" | "RequestExpired") => plain(Transient, "check the worker's clock"),
            _ if self.fault() == Fault::Bucket => {
                plain(Permanent, &format!("create the {bucket}, or correct its name"))
            }
            _ if self.fault() == Fault::Region => {
                let region = self.region.as_deref().unwrap_or("that of the bucket");
                plain(
                    Permanent,
                    &format!("set the region (s3.region or aws.s3.region) to {region}, and check the endpoint"),
                )
            }
            _ if self.fault() == Fault::Credentials => (Permanent, Login::Rejected, check_credentials),
            _ if self.fault() == Fault::File => {
                plain(Permanent, "restore the object from cold storage, or exclude it with file.path.regex")
            }
            (403, _) => plain(Permanent, &format!("grant {} to the connector's identity", permission(action))),
            (_, "NoSuchUpload" | "InvalidPart" | "InvalidBlockList") => plain(NotFound, ""),
            (304 | 412, _) | (_, "BlobAlreadyExists" | "PreconditionFailed") => plain(Conflict, ""),
            (404, _) if matches!(action, Action::List | Action::Write) => {
                plain(Permanent, &format!("check the endpoint, and that the {bucket} exists"))
            }
            (404, _) => plain(NotFound, ""),
            (407, _) => plain(Permanent, "check the user name and the password of the proxy"),
            (416, _) => plain(Permanent, TOO_SHORT),
            (200, _) => plain(if self.code == "EntityTooSmall" { Permanent } else { Transient }, ""),
            _ => plain(Permanent, "check the connector's store settings"),
        }
    }
}

impl std::fmt::Display for Rejection {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let server = if self.is_login { "the token endpoint" } else { "the service" };
        write!(f, "{server} responded with status {}", self.status)?;
        [&self.code, &self.explanation]
            .iter()
            .filter(|text| !text.is_empty())
            .try_for_each(|text| write!(f, ": {text}"))
    }
}

impl Error for Rejection {}

/// What a failure says about the credentials.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Login {
    Fine,
    Expired,
    Rejected,
}

fn causes<'a>(error: &'a (dyn Error + 'static)) -> impl Iterator<Item = &'a (dyn Error + 'static)> {
    std::iter::successors(Some(error), |&error| error.source())
}

fn find<T: Error + 'static>(error: &object_store::Error) -> Option<&T> {
    causes(error).find_map(|cause| cause.downcast_ref())
}

pub(super) fn status(error: &object_store::Error) -> Option<u16> {
    find::<Rejection>(error).map(|rejection| rejection.status)
}

/// Returns whether Azure has rejected a block, as it does if the blob has uncommitted blocks with IDs of another
/// length.
pub(super) fn is_block_mismatch(error: &object_store::Error) -> bool {
    find::<Rejection>(error)
        .is_some_and(|rejection| matches!(&*rejection.code, "InvalidBlobOrBlock" | "InvalidBlockId"))
}

/// Returns whether an upload lacks the checksum that a bucket with Object Lock requires.
pub(in crate::store) fn asks_for_digest(error: &HttpError) -> bool {
    error.source().and_then(|cause| cause.downcast_ref()).is_some_and(
        |Rejection { status, code, explanation, .. }| {
            *status == 400 && (code == "MissingContentMD5" || explanation.to_lowercase().contains("content-md5"))
        },
    )
}

/// Returns whether a request as a whole has failed.
pub(super) fn is_from_transport(error: &object_store::Error) -> bool {
    find::<HttpError>(error).is_some() || find::<StoreError>(error).is_some()
}

/// Describes a failure, without its location. The outer errors are never quoted, because they contain request URLs.
pub(super) fn diagnose(
    error: &object_store::Error,
    action: Action,
    service: &Service,
    secrets: &[String],
) -> (StoreError, Login) {
    let mut cause = causes(error).last().map(ToString::to_string).unwrap_or_default();
    let (kind, login, remedy) = if let Some(rejection) = find::<Rejection>(error) {
        rejection.diagnose(action, service)
    } else if let Some(error) = find::<StoreError>(error) {
        (error.kind, Login::Fine, String::new())
    } else if let Some(error) = find::<HttpError>(error) {
        let kind = if error.kind() == HttpErrorKind::InvalidRequest { Permanent } else { Transient };
        // A token endpoint that cannot be reached usually means that the worker has no cloud identity.
        let remedy = match error.kind() {
            HttpErrorKind::Connect | HttpErrorKind::Timeout => {
                format!("if this persists, check the endpoint, the network and {}", service.credential_settings)
            }
            _ => String::new(),
        };
        (kind, Login::Fine, remedy)
    } else if let object_store::Error::InvalidPath { source } = error {
        cause = source.to_string();
        (Permanent, Login::Fine, "rename or delete that object".to_owned())
    } else if matches!(error, object_store::Error::NotSupported { .. }) {
        (Permanent, Login::Fine, String::new())
    } else {
        (Transient, Login::Fine, "if this persists, check the endpoint".to_owned())
    };
    let cause = secrets.iter().fold(cause, |text, secret| text.replace(secret, "[hidden]"));
    let cause: String = cause.chars().filter(|c| !c.is_control()).take(MAX_EXPLANATION_CHARS).collect();
    let fault = find::<Rejection>(error).map(Rejection::fault).or(find::<StoreError>(error).map(|error| error.fault));
    (StoreError::with_remedy(kind, fault.unwrap_or(Fault::Other), cause, &remedy), login)
}
