//! The list of commands.

use anyhow::Result;

use crate::Console;
use crate::completions;
use crate::offsets;
use crate::{apply, export};
use crate::token;

/// The commands of this crate. The program adds them to its own.
#[derive(clap::Subcommand)]
pub enum Command {
    /// Show how connector files differ from the cluster, and validate them. Exits with 3 if they differ.
    Diff(apply::DiffArguments),
    /// Create and change connectors to match files. Writes nothing unless all changes are valid.
    Apply(apply::Arguments),
    /// Write connectors to files for `apply`, with their secrets hidden.
    Export(export::Arguments),
    /// Show a connector's offsets, move them, or skip the record that made a sink fail.
    ///
    /// A change stops the connector, makes a savepoint, changes the offsets, and returns the connector to its former
    /// state.
    Offsets(offsets::Arguments),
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
        let console = &Console::stdio();
        match self {
            Command::Diff(arguments) => apply::run_diff(&arguments, console),
            Command::Apply(arguments) => apply::run(&arguments, console),
            Command::Export(arguments) => export::run(&arguments, console),
            Command::Offsets(arguments) => offsets::run(&arguments, console),
            Command::Token(arguments) => token::run(&arguments, console),
            Command::Completions(arguments) => completions::run(&arguments, program(), console),
            Command::Man(arguments) => completions::run_man(&arguments, program(), console),
        }
    }
}
