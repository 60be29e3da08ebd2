//! `connect-node plugins`: lists plugins, or runs one of its subcommands.

use std::path::Path;

use anyhow::Result;

use crate::cli::{plugin_project, plugin_table};
use crate::plugins::Registry;

/// Options of `connect-node plugins`.
#[derive(clap::Args)]
// The subcommands change only this machine, so they must not inherit options such as `--url`.
#[command(args_conflicts_with_subcommands = true, mut_args = |argument| argument.global(false))]
pub struct Arguments {
    #[command(subcommand)]
    command: Option<Command>,
    #[command(flatten)]
    list: plugin_table::Arguments,
}

#[derive(clap::Subcommand)]
enum Command {
    /// Install plugins on this machine, with Kafka's JARs if they are missing. A running worker needs no restart.
    Install(connect_install::Arguments),
    /// Create a project for a plugin in Python or Rust, with an example, a test and a copy of the SDK.
    New(plugin_project::Arguments),
    /// Write this version's SDK into a plugin's directory, replacing an earlier copy.
    Sdk(plugin_project::Arguments),
}

pub fn run(registry: &Registry, arguments: &Arguments) -> Result<()> {
    match &arguments.command {
        None => plugin_table::run(registry, &arguments.list),
        Some(Command::Install(arguments)) => {
            let load_error =
                |directory: &Path| connect_program_host::discover(directory).err().map(|it| it.to_string());

            connect_install::run(arguments, &connect_java_host::find_kafka_libs, &load_error)
        }
        Some(Command::New(arguments)) => plugin_project::create(arguments),
        Some(Command::Sdk(arguments)) => plugin_project::write_sdk(arguments),
    }
}
