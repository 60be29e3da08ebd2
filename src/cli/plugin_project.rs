//! `connect-node plugins new` and `connect-node plugins sdk`: create a plugin project, and update its SDK.

use std::io::{self, Write};
use std::path::PathBuf;

use anyhow::{Context, Result};
use connect_program_host::scaffold::{self, Language};

/// Options of both subcommands.
#[derive(clap::Args)]
pub struct Arguments {
    /// The project's directory, which has the name of the plugin.
    directory: PathBuf,
    /// The language of the plugin: python or rust.
    #[arg(long, value_enum, default_value = "python")]
    language: LanguageName,
}

#[derive(Clone, Copy, clap::ValueEnum)]
enum LanguageName {
    Python,
    Rust,
}

impl From<LanguageName> for Language {
    fn from(name: LanguageName) -> Self {
        match name {
            LanguageName::Python => Language::Python,
            LanguageName::Rust => Language::Rust,
        }
    }
}

pub fn create(Arguments { directory, language }: &Arguments) -> Result<()> {
    let created = scaffold::create_project(directory, (*language).into());
    let directory = directory.display();
    created.with_context(|| format!("cannot create a plugin in {directory}"))?;

    let commands = match language {
        LanguageName::Python => "python3 -m unittest",
        LanguageName::Rust => "cargo test\n  cargo build --release",
    };
    Ok(writeln!(
        io::stdout(),
        "Created {directory}. In that directory, run:\n\n  {commands}\n\n\
         To try the plugin, add the directory or its parent to a worker's plugin.path, and run:\n\n  \
         connect-node apply connector.json"
    )?)
}

pub fn write_sdk(Arguments { directory, language }: &Arguments) -> Result<()> {
    let written = scaffold::write_sdk(directory, (*language).into());
    written.with_context(|| format!("cannot write the SDK to {}", directory.display()))?;

    Ok(writeln!(io::stdout(), "Wrote the SDK of version {} to {}.", crate::plugins::VERSION, directory.display())?)
}
