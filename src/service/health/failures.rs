//! Converts the failure, stall and wait of a unit to the facts from which its health is derived.

use connect_access::secrets::SecretTexts;
use connect_cluster::WaitReason;
use connect_health::{FailureFacts, StallFacts, WaitStage, legacy};
use connect_rest_model::{DiagnosisView, FailedRecord, FailureView, StallCauseView};
use connect_storage::failure_records::{Diagnosis, FailureStatus};
use connect_storage::status_records::{StallStatus, StatusRecord};

use crate::runtime::status_views::stall_view;

/// Returns the failure in a status, with its secrets masked.
pub(super) fn failure_facts(status: &StatusRecord, secrets: &SecretTexts) -> Option<Box<FailureFacts>> {
    let trace = status.trace.as_deref()?;

    let mut facts = match &status.failure {
        Some(failure) => FailureFacts::new(failure_view(failure), trace.get(failure.error_start..).unwrap_or(trace)),
        None => legacy::failure(trace),
    };

    // Masking whole traces would be slow when thousands of tasks have failed.
    facts.cause = secrets.mask(&facts.cause).into_owned();

    Some(Box::new(facts))
}

/// Returns the stall in a status, with its secrets masked.
pub(super) fn stall_facts(status: &StatusRecord, secrets: &SecretTexts) -> Option<Box<StallFacts>> {
    let stall = status.stall.as_deref()?;
    let StallStatus { kind, phase, diagnosis, cause, detail, .. } = stall.clone();

    let view = match kind {
        Some(_) => StallCauseView { kind, phase, error: diagnosis_view(diagnosis) },
        None => legacy::stall(&stall_view(stall).reason).view,
    };
    let detail = detail.map(|detail| secrets.mask(&detail).into_owned());

    Some(Box::new(StallFacts { view, description: cause, detail }))
}

pub(super) fn wait_stage(reason: WaitReason) -> Option<WaitStage> {
    match reason {
        WaitReason::Releasing | WaitReason::Stopping | WaitReason::Barrier(_) => Some(WaitStage::Restarting),
        WaitReason::Due
        | WaitReason::ClaimNotRead
        | WaitReason::WriteInFlight
        | WaitReason::Paced
        | WaitReason::SecondChoice(_) => Some(WaitStage::Starting),
        _ => None,
    }
}

fn failure_view(failure: &FailureStatus) -> FailureView {
    let FailureStatus { phase, step, record, was_isolating, position, diagnosis, .. } = failure.clone();

    let record = record.map(|(partition, offset)| FailedRecord {
        topic: partition.topic.to_string(),
        partition: partition.partition,
        offset,
    });

    FailureView {
        phase: Some(phase),
        step,
        record,
        isolating: was_isolating,
        position,
        error: diagnosis_view(diagnosis),
    }
}

fn diagnosis_view(Diagnosis { kind, is_external, remedy, setting }: Diagnosis) -> DiagnosisView {
    DiagnosisView { kind, external: is_external, remedy, setting }
}
