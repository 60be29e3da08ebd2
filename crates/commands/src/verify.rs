//! `connect-node verify`: compares a sink's tables with their source, and repairs them.

mod report;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Result, bail};
use connect_client::{Client, Request};
use connect_rest_model::{RepairRequest, Verification, VerificationRequest, VerifiedTable};
use signal_hook::consts::{SIGINT, SIGTERM};

use crate::cluster::fetch_extension;
use crate::{Connection, Console, ProblemsFound, copies};

const POLL_INTERVAL_MIN: Duration = Duration::from_millis(50);
const POLL_INTERVAL_MAX: Duration = Duration::from_millis(500);

/// How long the status may be unavailable. Waiting for a restart is pointless, because it ends the verification.
const OUTAGE_MAX: Duration = Duration::from_millis(if cfg!(test) { 1 } else { 30_000 });

/// One repair has a limited number of keys, so it is repeated while it helps.
const REPAIRS_MAX: usize = 20;

/// Options of `connect-node verify`.
#[derive(clap::Args)]
pub struct Arguments {
    /// The sink connector, or a copy.
    sink: String,
    /// Compare only these tables, by their names in the source or the target.
    #[arg(value_name = "TABLE")]
    tables: Vec<String>,
    /// Have the source send the rows that differ again, and then compare their tables again.
    #[arg(long)]
    repair: bool,
    /// Do not ask before a repair. The command only asks on a terminal.
    #[arg(short, long)]
    yes: bool,
    /// Cancel the sink's running verification.
    #[arg(long, conflicts_with_all = ["repair", "tables", "json"])]
    cancel: bool,
    /// Print JSON.
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    connection: Connection,
}

struct Session<'a> {
    client: Client,
    console: &'a Console,
    sink: String,
    /// While no verification runs, a signal ends the process as usual.
    is_idle: Arc<AtomicBool>,
    is_signalled: Arc<AtomicBool>,
}

pub fn run(arguments: &Arguments, console: &Console) -> Result<()> {
    let client = arguments.connection.client()?;
    let subject = copies::select_one(&client, &arguments.sink)?;
    let sink = subject.connector(|copy| &copy.sink)?.to_owned();
    let session = Session::new(client, console, sink)?;

    if arguments.cancel {
        return Ok(console.line(format!("The verification has ended: {}.", session.cancel()?.state))?);
    }

    let mut result = session.verify(arguments.tables.clone())?;
    let mut repaired = Vec::new();
    if arguments.repair && differences(&result) > 0 {
        repaired = differing(&result).cloned().collect();
        session.announce_repair(&result, arguments)?;
        session.repair(&mut result)?;
    }

    if arguments.json {
        let mut json = serde_json::to_value(&result)?;
        json["before_repair"] = serde_json::to_value(repaired)?;
        console.json(&json)?;
    } else {
        console.lines(&report::lines(&result))?;
        console.line(report::conclusion(&result, subject.name(), arguments.repair))?;
    }

    if result.equal { Ok(()) } else { bail!(ProblemsFound) }
}

/// Runs a verification for another command.
pub(crate) fn all_tables(client: Client, console: &Console, sink: String) -> Result<Verification> {
    Session::new(client, console, sink)?.verify(Vec::new())
}

impl<'a> Session<'a> {
    fn new(client: Client, console: &'a Console, sink: String) -> Result<Self> {
        let session = Session { client, console, sink, is_idle: Arc::new(true.into()), is_signalled: Arc::default() };

        for signal in [SIGINT, SIGTERM] {
            signal_hook::flag::register_conditional_default(signal, session.is_idle.clone())?;
            signal_hook::flag::register(signal, session.is_signalled.clone())?;
            signal_hook::flag::register(signal, session.is_idle.clone())?;
        }
        Ok(session)
    }

    fn path(&self) -> [&str; 3] {
        ["connectors", &self.sink, "verification"]
    }

    fn cancel(&self) -> Result<Verification> {
        fetch_extension(&self.client, "verify", &Request::delete(&self.path()))
    }

    /// Runs a verification to its end.
    fn verify(&self, tables: Vec<String>) -> Result<Verification> {
        let request = Request::post(&self.path()).json(&VerificationRequest { tables });

        self.is_idle.store(false, Ordering::SeqCst);
        let status = self.follow(fetch_extension(&self.client, "verify", &request)?)?;
        self.is_idle.store(true, Ordering::SeqCst);

        match (status.state.as_str(), &status.error) {
            (Verification::FINISHED, _) => Ok(status),
            (_, Some(error)) => bail!("cannot verify {}: {error}", self.sink),
            (state, None) => bail!("the verification was {state}"),
        }
    }

    fn follow(&self, mut status: Verification) -> Result<Verification> {
        let progress = self.console.progress(&format!("Comparing {} with {}", status.sink, status.source));
        let started = Instant::now();
        let mut failing_since = None;

        while status.is_running() {
            thread::sleep((started.elapsed() / 10).clamp(POLL_INTERVAL_MIN, POLL_INTERVAL_MAX));
            if self.is_signalled.load(Ordering::SeqCst) {
                return self.cancel();
            }

            let latest: Verification = match self.client.fetch(&Request::get(&self.path())) {
                Err(error) if error.is_temporary() => {
                    if failing_since.get_or_insert_with(Instant::now).elapsed() >= OUTAGE_MAX {
                        bail!("cannot follow the verification: {error}; run the command again once the worker is back");
                    }
                    progress.set(format!("{error}; retrying"));
                    continue;
                }
                result => result?,
            };
            failing_since = None;

            if latest.id != status.id {
                bail!("the verification was lost with its worker, or replaced by another; run the command again");
            }

            status = latest;
            if let Some(text) = report::progress(&status) {
                progress.set(text);
            }
        }

        Ok(status)
    }

    fn announce_repair(&self, result: &Verification, arguments: &Arguments) -> Result<()> {
        let lines = report::lines(result);
        match arguments.json {
            true => lines.into_iter().for_each(|line| self.console.note(line)),
            false => self.console.lines(&lines)?,
        }

        self.console.note(format!("{} will send these rows again, to every consumer of its topics.", result.source));
        self.console.confirm("Repair them?", arguments.yes || !self.console.can_ask())
    }

    /// Repairs the tables that differ, and replaces their results with new ones.
    fn repair(&self, result: &mut Verification) -> Result<()> {
        for _ in 0..REPAIRS_MAX {
            let before = differences(result);
            let request = Request::post(&["connectors", &self.sink, "verification", "repair"]);
            self.client.fetch::<Verification>(&request.json(&RepairRequest { id: result.id.clone() }))?;

            let again = self.verify(differing(result).map(|table| table.name.clone()).collect())?;
            for table in &mut result.tables {
                if let Some(new) = again.tables.iter().find(|new| new.name == table.name) {
                    table.clone_from(new);
                }
            }

            result.id = again.id;
            result.equal = result.tables.iter().all(|table| table.outcome == VerifiedTable::EQUAL);
            if !(1..before).contains(&differences(result)) {
                break;
            }
        }

        Ok(())
    }
}

fn differing(result: &Verification) -> impl Iterator<Item = &VerifiedTable> {
    result.tables.iter().filter(|table| table.differences() > 0)
}

fn differences(result: &Verification) -> u64 {
    result.tables.iter().map(VerifiedTable::differences).sum()
}
