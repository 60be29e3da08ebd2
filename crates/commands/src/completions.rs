//! `connect-node completions` and `connect-node man`, which are generated from the definition of the command line.

use std::fs;
use std::path::PathBuf;

use anyhow::{Context, Result};
use clap_complete::Shell;

use crate::Console;

/// Options of `connect-node completions`.
#[derive(clap::Args)]
pub struct Arguments {
    /// The shell: bash, zsh, fish, elvish or powershell. For example, add `source <(connect-node completions bash)` to
    /// ~/.bashrc.
    #[arg(hide_possible_values = true)]
    shell: Shell,
}

/// Options of `connect-node man`.
#[derive(clap::Args)]
pub struct ManArguments {
    /// Write one page per command to this directory, such as /usr/local/share/man/man1.
    directory: Option<PathBuf>,
}

pub fn run(arguments: &Arguments, mut program: clap::Command, console: &Console) -> Result<()> {
    let (name, mut script) = (program.get_name().to_owned(), Vec::new());
    clap_complete::generate(arguments.shell, &mut program, &name, &mut script);
    if arguments.shell == Shell::Bash {
        // clap_complete 4.6 spells a hyphen in the program's name in two ways, so no subcommand would ever match.
        let (wrong, right) = (name.replace('-', "__subcmd__"), name.replace('-', "__"));
        script = String::from_utf8_lossy(&script).replace(&wrong, &right).into_bytes();
    }
    Ok(console.raw(&script)?)
}

pub fn run_man(arguments: &ManArguments, program: clap::Command, console: &Console) -> Result<()> {
    let program = program.disable_help_subcommand(true);
    let Some(directory) = &arguments.directory else {
        let mut page = Vec::new();
        clap_mangen::Man::new(program).render(&mut page)?;
        return Ok(console.raw(&page)?);
    };
    let written = fs::create_dir_all(directory).and_then(|()| clap_mangen::generate_to(program, directory));
    written.with_context(|| format!("cannot write the man pages to {}", directory.display()))
}
