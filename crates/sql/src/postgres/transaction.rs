//! Sends the requests of a write transaction, and waits for responses only where it must.

use tokio_postgres::types::{ToSql, Type};
use tokio_postgres::{Client, Error, Statement};

use super::copy::{CopyFailure, CopyRequest};
use super::params::ColumnArray;
use super::session::{self, Pipeline};
use super::statement_cache::{Lookup, StatementCache};
use super::write::{PreparedWrite, RequiredRows};
use crate::write::TransactionEnd;

/// Trades round trips against work for the server.
#[derive(Clone, Copy)]
pub(super) struct PipelineLimits {
    /// The maximum number of pipelined requests. After an error, each of them also fails and is logged by the server.
    in_flight: usize,
    /// A statement with more executions is prepared first, which costs round trips but lets the server parse it once.
    unnamed_executions: usize,
}

impl PipelineLimits {
    /// For sinks that provoke errors in their search for bad records.
    pub const SHALLOW: PipelineLimits = PipelineLimits { in_flight: 64, unnamed_executions: 8 };
    /// For transactions with many tables. At these limits, the server's work outweighs a round trip.
    pub const DEEP: PipelineLimits = PipelineLimits { in_flight: 4096, unnamed_executions: 1000 };
}

/// What a request is for, which decides how its error is reported.
#[derive(Clone, Copy)]
pub(super) enum Stage {
    Setup,
    Guard,
    Prelude,
    /// Has the index of the write.
    Write(usize),
    End,
}

/// A part of a transaction. The number is the index of a write.
pub(super) enum Step {
    Sql(Stage, String),
    Execute(Stage, PreparedWrite),
    Copy(usize, CopyRequest),
}

/// The first thing that went wrong in a transaction.
pub(super) enum Failure {
    Request(Stage, Error),
    Copy(usize, CopyFailure),
    /// A checked write has changed no row.
    MissingRow,
    /// A joined delete has not found all of its rows.
    IncompleteJoin,
}

/// Owns its data, so that it can run on another tokio task. The first step begins the transaction.
pub(super) struct Transaction {
    pub steps: Vec<Step>,
    pub end: TransactionEnd,
    pub limits: PipelineLimits,
    /// Without a cache, no statement outlives the transaction.
    pub cache: Option<StatementCache>,
}

impl Transaction {
    pub async fn run(mut self, client: &Client) -> Result<(), Failure> {
        let pipeline = Pipeline::new(self.limits.in_flight);
        let mut sender = StepSender { client, pipeline, limits: self.limits, cache: self.cache.as_ref() };

        if let Err(failure) = sender.send_all(&mut self.steps).await {
            // The caller closes the session after a rejected copy.
            if !matches!(failure, Failure::Copy(_, CopyFailure::Rejected(_))) {
                // This only fails if the connection is closed, which also rolls back.
                _ = client.batch_execute("ROLLBACK").await;
            }
            return Err(failure);
        }

        // If a statement fails, the server turns the commit into a rollback.
        sender.send_sql(Stage::End, self.end.statement()).await?;
        sender.pipeline.flush().await
    }
}

struct StepSender<'a> {
    client: &'a Client,
    pipeline: Pipeline<'a, Failure>,
    limits: PipelineLimits,
    cache: Option<&'a StatementCache>,
}

impl<'a> StepSender<'a> {
    async fn send_all(&mut self, steps: &'a mut [Step]) -> Result<(), Failure> {
        let has_checks =
            steps.iter().any(|step| matches!(step, Step::Execute(_, write) if write.required_rows.is_some()));

        for step in steps {
            self.send(step).await?;
        }

        // A missing row is no error to the server, so the commit has to wait for the row counts.
        if has_checks { self.pipeline.flush().await } else { Ok(()) }
    }

    /// Responses may still be in flight on return, except after a failure.
    async fn send(&mut self, step: &'a mut Step) -> Result<(), Failure> {
        match step {
            Step::Sql(stage, sql) => self.send_sql(*stage, sql).await,
            Step::Execute(stage, write) => self.send_write(*stage, write).await,
            Step::Copy(index, copy) => self.send_copy(*index, copy).await,
        }
    }

    async fn send_sql(&mut self, stage: Stage, sql: &'a str) -> Result<(), Failure> {
        let request = self.client.batch_execute(sql);

        self.pipeline.push(async move { request.await.map_err(|error| Failure::Request(stage, error)) }).await
    }

    async fn send_write(&mut self, stage: Stage, write: &'a PreparedWrite) -> Result<(), Failure> {
        let PreparedWrite { sql, types, executions, .. } = write;
        let client = self.client;
        let failed = move |error| Failure::Request(stage, error);

        if let Some(cache) = self.cache.filter(|_| write.is_reusable) {
            match cache.look_up(sql) {
                Lookup::Prepared(statement) => return self.send_named(stage, write, statement).await,
                // Waiting for the statement would cost a round trip, so only later transactions use it.
                Lookup::Wanted => {
                    let statement = client.prepare_typed(sql, types);
                    let request = async move { statement.await.map(|it| cache.insert(sql, it)).map_err(failed) };
                    self.pipeline.push(request).await?;
                }
                Lookup::Unnamed => {}
            }
        }

        if executions.len() <= self.limits.unnamed_executions {
            return self.send_unnamed(stage, write).await;
        }

        self.pipeline.flush().await?;
        let statement = client.prepare_typed(sql, types).await.map_err(failed)?;
        self.send_named(stage, write, statement).await?;

        // Dropping the last reference closes the statement. Close it before the commit, after which a connection
        // pooler may hand the session to another client.
        self.pipeline.flush().await
    }

    async fn send_unnamed(&mut self, stage: Stage, write: &'a PreparedWrite) -> Result<(), Failure> {
        let client = self.client;

        for arrays in &write.executions {
            let with_type = |(array, array_type): (&'a ColumnArray, &Type)| (array as _, array_type.clone());
            let params: Vec<(&(dyn ToSql + Sync), Type)> = arrays.iter().zip(&write.types).map(with_type).collect();

            let request = async move { check(stage, write, client.execute_typed(&write.sql, &params).await) };
            self.pipeline.push(request).await?;
        }
        Ok(())
    }

    async fn send_named(
        &mut self,
        stage: Stage,
        write: &'a PreparedWrite,
        statement: Statement,
    ) -> Result<(), Failure> {
        let client = self.client;

        for arrays in &write.executions {
            let statement = statement.clone();
            let request = async move { check(stage, write, client.execute_raw(&statement, arrays).await) };
            self.pipeline.push(request).await?;
        }
        Ok(())
    }

    async fn send_copy(&mut self, index: usize, copy: &'a mut CopyRequest) -> Result<(), Failure> {
        let failed = move |failure| Failure::Copy(index, failure);

        let prepared = session::send(copy.prepare(self.client));
        let earlier = self.pipeline.flush().await;
        let prepared = prepared.await;
        earlier?;

        let mut sink = copy.send_rows(self.client, prepared.map_err(failed)?).await.map_err(failed)?;
        let rejected = move |error| failed(CopyFailure::Rejected(error));
        self.pipeline.push(async move { sink.as_mut().finish().await.map(drop).map_err(rejected) }).await?;

        match &copy.rest {
            Some(rest) => self.send_write(Stage::Write(index), rest).await,
            None => Ok(()),
        }
    }
}

/// Checks the response to one execution, which has the number of changed rows.
fn check(stage: Stage, write: &PreparedWrite, response: Result<u64, Error>) -> Result<(), Failure> {
    let changed_rows = response.map_err(|error| Failure::Request(stage, error))?;

    match write.required_rows {
        Some(RequiredRows::One) if changed_rows == 0 => Err(Failure::MissingRow),
        Some(RequiredRows::Joined(rows)) if changed_rows != rows => Err(Failure::IncompleteJoin),
        _ => Ok(()),
    }
}
