//! The list of commands.

use anyhow::Result;

use crate::Console;
use crate::lifecycle::{self, Action};
use crate::placement::{drain, rebalance, workers};
use crate::replicate::Topics;
use crate::{apply, completions, describe, export, history, list, logs, offsets, rollback, status, tap, token, top};
use crate::{connection, connection_test, contexts, edit, log_level, replicate, set, snapshot, tables};

/// The commands of this crate. The program adds them to its own.
#[derive(clap::Subcommand)]
pub enum Command {
    /// Show what is wrong in a cluster, grouped by cause. Exits with 3 if there is a problem.
    Status(status::Arguments),
    /// List connectors with their health, rate and lag.
    Ls(list::Arguments),
    /// Show a live table of the connectors and workers.
    ///
    /// Keys: q quits, s changes the order, r reverses it, / filters by name or health, Esc clears the filter, w hides
    /// or shows the workers, and the arrow and page keys scroll. With the role admin, d drains a worker, u undoes a
    /// drain, and b rebalances.
    Top(top::Arguments),
    /// List the workers with their state, CPU load and labels.
    Workers(workers::Arguments),
    /// Show a connector's health, pipeline, tasks, errors and settings, with secrets hidden, or a database copy.
    Describe(describe::Arguments),
    /// List the tables of a connector or copy with their state, progress and problems, or dismiss their marks.
    Tables(tables::Arguments),
    /// Compare a copy or a JDBC sink with its source, and repair it. Exits with 3 unless they are equal.
    Verify(crate::verify::Arguments),
    /// Print a connector's log lines from all workers.
    Logs(logs::Arguments),
    /// Watch samples of a connector's records before and after each step.
    Tap(tap::Arguments),
    /// Show who changed what and when, and when tasks failed and recovered.
    History(history::Arguments),
    /// Restore an earlier configuration of a connector. It keeps its offsets and secrets.
    Rollback(rollback::Arguments),
    /// Pause connectors or copies. Their tasks stay assigned, but process no records.
    Pause(lifecycle::Arguments),
    /// Resume paused or stopped connectors or copies.
    Resume(lifecycle::Arguments),
    /// Stop connectors and shut down their tasks. Their configurations and offsets are kept.
    Stop(lifecycle::Arguments),
    /// Restart connectors and their tasks.
    Restart(lifecycle::RestartArguments),
    /// Delete connectors and keep their offsets, or end a copy and delete its topics and offsets.
    Delete(lifecycle::DeleteArguments),
    /// Show how connector files differ from the cluster, and validate and test them. Exits with 3 if they differ.
    Diff(apply::DiffArguments),
    /// Create and change connectors to match files. Writes nothing unless all changes are valid.
    Apply(apply::Arguments),
    /// Copy a database and keep the copy up to date. Exits with 3 if a check fails or a table is not copied.
    ///
    /// Its topics have blocks of rows. These topics and the settings that this command chooses are private, and may
    /// change between releases. To read or transform the change events, use `replicate`.
    Copy(replicate::Arguments),
    /// Like `copy`, but slower, and with change events in its topics that other programs can read too.
    ///
    /// Exits with 3 if a check fails or a table is not copied.
    Replicate(replicate::Arguments),
    /// Hand the target of a copy over to the application, and stop the copy. Exits with 3 if it cannot move yet.
    Promote(crate::promote::Arguments),
    /// Copy tables of a source or a copy again, while it keeps streaming changes.
    Snapshot(snapshot::Arguments),
    /// Change or remove single settings of a connector.
    Set(set::Arguments),
    /// Change a connector's configuration in the editor that VISUAL or EDITOR names.
    Edit(edit::Arguments),
    /// Test whether connectors can log in to their systems and have what they need there. Exits with 3 if not.
    Test(connection_test::command::Arguments),
    /// Write connectors to files for `apply`, with their secrets hidden.
    Export(export::Arguments),
    /// Show a connector's offsets, move them, or skip the record that made a sink fail.
    ///
    /// A change stops the connector, makes a savepoint, changes the offsets, and returns the connector to its former
    /// state.
    Offsets(offsets::Arguments),
    /// Move everything off a worker, and keep it empty until `undrain`, also across restarts.
    Drain(drain::DrainArguments),
    /// Let a drained worker run connectors and tasks again.
    Undrain(drain::Arguments),
    /// Even out the CPU load of the workers by moving few tasks. Shows its plan first.
    Rebalance(rebalance::Arguments),
    /// Show or change the log levels of the running workers.
    LogLevel(log_level::Arguments),
    /// Keep the URLs and credentials of several clusters under names.
    Context(contexts::command::Arguments),
    /// Create a token for the REST API, and the line that admits it in the users file.
    Token(token::Arguments),
    /// Print a completion script for a shell.
    Completions(completions::Arguments),
    /// Print the man page, or write the man pages of all commands to a directory.
    Man(completions::ManArguments),
}

impl Command {
    /// Runs the command. `program` returns the definition of the whole command line.
    pub fn run(self, program: &dyn Fn() -> clap::Command) -> Result<()> {
        self.run_on(&Console::stdio(), program)
    }

    pub(crate) fn run_on(self, console: &Console, program: &dyn Fn() -> clap::Command) -> Result<()> {
        match self {
            Command::Status(arguments) => status::run(&arguments, console),
            Command::Ls(arguments) => list::run(&arguments, console),
            Command::Top(arguments) => top::run(&arguments, console),
            Command::Workers(arguments) => workers::run(&arguments, console),
            Command::Describe(arguments) => describe::run(&arguments, console),
            Command::Tables(arguments) => tables::run(&arguments, console),
            Command::Verify(arguments) => crate::verify::run(&arguments, console),
            Command::Logs(arguments) => logs::run(&arguments, console),
            Command::Tap(arguments) => tap::run(&arguments, console),
            Command::History(arguments) => history::run(&arguments, console),
            Command::Rollback(arguments) => rollback::run(&arguments, console),
            Command::Pause(arguments) => lifecycle::run(Action::Pause, &arguments, console),
            Command::Resume(arguments) => lifecycle::run(Action::Resume, &arguments, console),
            Command::Stop(arguments) => lifecycle::run(Action::Stop, &arguments, console),
            Command::Restart(arguments) => lifecycle::run_restart(&arguments, console),
            Command::Delete(arguments) => lifecycle::run_delete(&arguments, console),
            Command::Diff(arguments) => apply::run_diff(&arguments, console),
            Command::Apply(arguments) => apply::run(&arguments, console),
            Command::Copy(arguments) => replicate::run(Topics::Private, &arguments, console),
            Command::Replicate(arguments) => replicate::run(Topics::ChangeEvents, &arguments, console),
            Command::Promote(arguments) => crate::promote::run(&arguments, console),
            Command::Snapshot(arguments) => snapshot::run(&arguments, console),
            Command::Set(arguments) => set::run(&arguments, console),
            Command::Edit(arguments) => edit::run(&arguments, console),
            Command::Test(arguments) => connection_test::command::run(&arguments, console),
            Command::Export(arguments) => export::run(&arguments, console),
            Command::Offsets(arguments) => offsets::run(&arguments, console),
            Command::Drain(arguments) => drain::run_drain(&arguments, console),
            Command::Undrain(arguments) => drain::run_undrain(&arguments, console),
            Command::Rebalance(arguments) => rebalance::run(&arguments, console),
            Command::LogLevel(arguments) => log_level::run(&arguments, console),
            Command::Context(arguments) => contexts::command::run(&arguments, &connection::variable, console),
            Command::Token(arguments) => token::run(&arguments, console),
            Command::Completions(arguments) => completions::run(&arguments, program(), console),
            Command::Man(arguments) => completions::run_man(&arguments, program(), console),
        }
    }
}
