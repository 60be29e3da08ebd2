//! Implements the main loop, which passes each request to the plugin that the process runs.

use std::io;
use std::os::unix::net::UnixStream;
use std::sync::Arc;

use bytes::Bytes;
use connect_api::{ConnectError, Plugin, PluginKind, Remedy, Result, Transformation};

use crate::connector::{self, RunningConnector};
use crate::link::{Link, Requests, Response};
use crate::protocol::{Decoder, FromProgram, Instance, ToProgram, VERSION, encode_records, malformed};
use crate::reports::Reports;
use crate::sink::RunningSink;
use crate::source::RunningSource;

/// A plugin stays here after a failed start, because it must still be stopped.
enum Running {
    Nothing,
    Connector(RunningConnector),
    Source(RunningSource),
    Sink(RunningSink),
    Transformation(Box<dyn Transformation>),
}

struct Server<'a> {
    plugins: &'a [Plugin],
    link: Arc<Link>,
    requests: Requests,
    reports: Arc<Reports>,
    decoder: Decoder,
    running: Running,
}

pub(crate) async fn serve(socket: UnixStream, plugins: &[Plugin]) -> io::Result<()> {
    let (link, requests) = Link::open(socket)?;
    let reports = Reports::start(link.clone());
    let mut server =
        Server { plugins, link, requests, reports, decoder: Decoder::default(), running: Running::Nothing };

    while let Some((request, body)) = server.next_request().await {
        let response = server.handle(request, body).await;
        server.reports.send();

        if let Err(error) = response.and_then(|(message, body)| server.link.send(&message, &body)) {
            server.link.notify(&FromProgram::Error((&error).into()));
        }

        if let Running::Sink(sink) = &mut server.running {
            sink.free_batch();
        }
    }
    Ok(())
}

pub(crate) fn without_body(message: FromProgram) -> Response {
    (message, Vec::new())
}

pub(crate) fn ok((): ()) -> Response {
    without_body(FromProgram::Ok)
}

pub(crate) fn unexpected_request() -> ConnectError {
    malformed("the request does not apply to this plugin")
}

impl Server<'_> {
    async fn next_request(&mut self) -> Option<(ToProgram, Bytes)> {
        loop {
            let request = match &mut self.running {
                Running::Source(source) => source.watch_until(self.requests.recv()).await,
                _ => self.requests.recv().await,
            };

            // The poll had already returned.
            if !matches!(request, Some((ToProgram::CancelPoll, _))) {
                return request;
            }
        }
    }

    fn find(&self, plugin: &Instance) -> Result<PluginKind> {
        let found = self.plugins.iter().find(|known| known.class == plugin.class);
        let missing = || ConnectError::config(format!("the program has no {}", plugin.class));

        found.map(|found| found.kind).ok_or_else(|| missing().with_remedy(Remedy::EditConfig))
    }

    async fn handle(&mut self, request: ToProgram, body: Bytes) -> Result<Response> {
        let Server { decoder, requests, running, .. } = self;

        match running {
            Running::Nothing => self.handle_unstarted(request, body).await,
            Running::Connector(connector) => connector.handle(request).await,
            Running::Source(source) => source.handle(request, body, decoder, requests).await,
            Running::Sink(sink) => sink.handle(request, body, decoder).await,
            Running::Transformation(transformation) => match request {
                ToProgram::Transform => transform(&mut **transformation, body, decoder).await,
                _ => Err(unexpected_request()),
            },
        }
    }

    async fn handle_unstarted(&mut self, request: ToProgram, body: Bytes) -> Result<Response> {
        let message = match request {
            ToProgram::Hello { .. } => FromProgram::Hello { protocol: VERSION },
            ToProgram::Describe => FromProgram::Plugins { plugins: connector::describe(self.plugins) },
            ToProgram::Validate(plugin) => connector::validate(self.find(&plugin)?, &plugin.settings)?,
            ToProgram::TestConnection { plugin, topics, has_offsets } => {
                let test = connect_api::ConnectionTest::new(topics, self.decoder.sink_records(body)?);
                connector::test_connection(self.find(&plugin)?, &plugin.settings, test.with_offsets(has_offsets))
                    .await?
            }
            ToProgram::AlterSourceOffsets(plugin) => {
                let changes = self.decoder.array(body)?;
                connector::alter_source_offsets(self.find(&plugin)?, &plugin.settings, &changes).await?
            }
            ToProgram::AlterSinkOffsets { plugin, offsets } => {
                connector::alter_sink_offsets(self.find(&plugin)?, &plugin.settings, offsets).await?
            }
            ToProgram::Stop => FromProgram::Ok,
            request => return self.start(request).await,
        };
        Ok(without_body(message))
    }

    async fn start(&mut self, request: ToProgram) -> Result<Response> {
        let context = self.reports.context.clone();

        let (running, started) = match request {
            ToProgram::StartConnector(plugin) => {
                let mut connector = RunningConnector::new(self.find(&plugin)?)?;
                let started = connector.start(plugin.settings, self.link.clone(), context.health().clone()).await;
                (Running::Connector(connector), started)
            }
            ToProgram::StartSource { plugin, defines_transactions, accepts_failed } => {
                let PluginKind::Source(_, make) = self.find(&plugin)? else { return Err(unexpected_request()) };
                let mut source = RunningSource::new(make(), self.link.clone(), defines_transactions, accepts_failed);
                let started = source.start(plugin.settings, context.health().clone()).await;
                (Running::Source(source), started)
            }
            ToProgram::StartSink { plugin, tolerates_errors } => {
                let PluginKind::Sink(_, make) = self.find(&plugin)? else { return Err(unexpected_request()) };
                let mut sink = RunningSink::new(make(), context);
                let started = sink.start(plugin.settings, tolerates_errors).await;
                (Running::Sink(sink), started)
            }
            ToProgram::StartTransformation(plugin) => {
                let PluginKind::Transformation(make) = self.find(&plugin)? else { return Err(unexpected_request()) };
                let mut transformation = make();
                let started = transformation.configure(&plugin.settings).map(ok);
                (Running::Transformation(transformation), started)
            }
            _ => return Err(unexpected_request()),
        };

        self.running = running;
        started
    }
}

async fn transform(transformation: &mut dyn Transformation, body: Bytes, decoder: &mut Decoder) -> Result<Response> {
    let records = decoder.records(body)?;
    let results = match transformation.as_batch() {
        Some(batch) => batch.apply_batch(records).await?,
        None => records.into_iter().map(|record| transformation.apply(record)).collect(),
    };

    let mut kept = Vec::with_capacity(results.len());
    let mut dropped = Vec::new();
    let mut failed = Vec::new();
    for (index, result) in results.into_iter().enumerate() {
        match result {
            Ok(Some(record)) => kept.push(record),
            Ok(None) => dropped.push(index),
            Err(error) => failed.push((index, (&error).into())),
        }
    }

    Ok((FromProgram::Transformed { dropped, failed }, encode_records(&kept)?))
}
