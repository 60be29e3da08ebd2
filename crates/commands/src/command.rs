//! The list of commands.

use anyhow::Result;

use crate::Console;
use crate::completions;

/// The commands of this crate. The program adds them to its own.
#[derive(clap::Subcommand)]
pub enum Command {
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
            Command::Completions(arguments) => completions::run(&arguments, program(), console),
            Command::Man(arguments) => completions::run_man(&arguments, program(), console),
        }
    }
}
