//! Replaces the catalog check with a [digest](crate::connector::digest) for as long as nothing changes.
//!
//! The stream may pass the position of such a background check before its result arrives. The result is therefore never
//! applied to the ledger. It only shows that the last catalog check still holds, and anything else leads to a full
//! check.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use connect_api::Result;
use connect_api::tables::TableState;
use connect_sql::ErrorReason;
use futures_util::future::join4;
use tokio::time::Instant;

use super::StreamReader;
use crate::connector::catalog::wal_end;
use crate::connector::commit_wait::current_snapshot;
use crate::connector::digest::CatalogDigest;
use crate::connector::incremental::MvccSnapshot;
use crate::connector::session::SqlSession;
use crate::connector::settings::ConnectorSettings;
use crate::connector::startup::SourceOpener;
use crate::stream::Lsn;

pub(in crate::connector) struct BackgroundCheck {
    pub started_at: SystemTime,
    pub duration: Duration,
    pub outcome: Outcome,
}

pub(in crate::connector) enum Outcome {
    /// The catalog is the same as at the last full check.
    Unchanged { wal_end: Lsn, snapshot: MvccSnapshot },
    /// A catalog is locked, so a full check would only hold up the stream.
    Postponed,
    /// Something has changed or failed. The full check finds out what, and reports it.
    NeedsFullCheck,
}

impl StreamReader {
    pub fn has_background_check(&self) -> bool {
        !self.background_check.is_idle()
    }

    /// Returns false if only a full check will do.
    pub fn start_background_check(&mut self, opener: &Arc<SourceOpener>) -> bool {
        let Some(expected) = self.expected_digest(&opener.settings) else { return false };
        let opener = opener.clone();
        let session = self.catalog_session.clone();

        self.background_check.start(async move {
            let _waiting = opener.health.waiting_for_response();
            let started_at = SystemTime::now();
            let start = Instant::now();
            let outcome = compare(&session, &opener, expected).await;

            BackgroundCheck { started_at, duration: start.elapsed(), outcome }
        });
        true
    }

    pub fn take_background_check(&mut self) -> Option<BackgroundCheck> {
        let check = self.background_check.take_result()?;

        match &check.outcome {
            Outcome::Unchanged { snapshot, .. } => self.backfill.forget_visible(snapshot),
            Outcome::Postponed => {}
            Outcome::NeedsFullCheck => self.digests.require_full_check(),
        }
        Some(check)
    }

    /// Returns whether the task has work for a full check, even if the catalog is unchanged.
    pub fn needs_full_check(&self, settings: &ConnectorSettings) -> bool {
        self.expected_digest(settings).is_none()
    }

    fn expected_digest(&self, settings: &ConnectorSettings) -> Option<CatalogDigest> {
        let expected = self.digests.expected(self.has_catalog_check())?;
        let ledger = self.processor.ledger();

        let awaits_catalog_check =
            !self.is_catalog_check_complete || self.needs_catalog_check() || ledger.awaits_catalog_check();
        let has_work =
            self.is_copying(settings) || ledger.has_changed() || (awaits_catalog_check && !self.has_catalog_check());

        (self.catalog().is_some() && !has_work).then_some(expected)
    }

    fn is_copying(&self, settings: &ConnectorSettings) -> bool {
        self.has_rows_to_copy(settings)
            || self.awaits_partitions()
            || self.processor.ledger().reporter().has_state(TableState::awaits_rows)
    }

    /// Must precede the queries of a full check, so that any change which they miss leads to another digest.
    pub async fn begin_full_check(&mut self, settings: &ConnectorSettings) -> Result<()> {
        self.digests.require_full_check();
        let Some(session) = self.catalog() else { return Ok(()) };

        // No background check runs while rows are copied, so a digest would be of no use.
        let digest = if self.is_copying(settings) { None } else { load_digest(session, settings).await? };

        self.digests.on_begin(digest);
        self.processor.ledger().forget_changes();
        Ok(())
    }

    /// `is_idle` says that the check has left nothing to retry.
    pub fn complete_full_check(&mut self, is_idle: bool) {
        self.digests.on_complete(is_idle);
    }
}

async fn load_digest(session: &SqlSession, settings: &ConnectorSettings) -> Result<Option<CatalogDigest>> {
    match CatalogDigest::load(session, &settings.publication).await {
        Ok(digest) => Ok(Some(digest)),
        Err(error) if error.reason() == ErrorReason::Unreachable => Err(error.into()),
        Err(error) => {
            tracing::debug!(%error, "cannot read the digest of the catalog; checking it in full");
            Ok(None)
        }
    }
}

async fn compare(session: &SqlSession, opener: &SourceOpener, expected: CatalogDigest) -> Outcome {
    let must_alter_slot = opener.failover.check(session);
    let digest = CatalogDigest::load(session, &opener.settings.publication);
    let responses = join4(must_alter_slot, digest, current_snapshot(session), wal_end(session));

    match responses.await {
        (Ok(false), Ok(digest), Ok(snapshot), Ok(Some(wal_end))) if digest == expected => {
            Outcome::Unchanged { wal_end, snapshot }
        }
        (Ok(false), Err(error), ..) if error.reason() == ErrorReason::Contention => {
            tracing::warn!(%error, "cannot check the catalog; will retry");
            Outcome::Postponed
        }
        _ => Outcome::NeedsFullCheck,
    }
}
