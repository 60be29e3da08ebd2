//! Groups the subcommands in the program's `--help`.
//!
//! clap lists all subcommands under one heading, so this module writes the list into a help template. Hiding them from
//! clap's list instead would also remove them from the man page.

use clap::Command;

/// The headings and their subcommands, in the order of the help text.
const GROUPS: &[(&str, &[&str])] = &[
    (
        "Run a worker",
        &[
            "quickstart",
            "distributed",
            "standalone",
            #[cfg(feature = "mirror")]
            "mirror",
        ],
    ),
    (
        "Inspect",
        &[
            "status", "ls", "top", "workers", "describe", "tables", "verify", "logs", "tap", "history", "diff", "test",
            "export", "doctor", "plugins",
        ],
    ),
    (
        "Change",
        &[
            "apply",
            "copy",
            "replicate",
            "promote",
            "snapshot",
            "set",
            "edit",
            "rollback",
            "pause",
            "resume",
            "stop",
            "restart",
            "delete",
            "offsets",
            "dlq",
            "topics",
            "log-level",
            "drain",
            "undrain",
            "rebalance",
            "evict",
            "hand-back",
        ],
    ),
    #[cfg(feature = "mirror")]
    ("Move to another Kafka cluster", &["mirror-status", "cutover"]),
    ("Tools", &["context", "transform", "token", "simulate", "completions", "man", "help"]),
];

/// The description of `help`. clap adds that subcommand only when it parses the command line.
const HELP_DESCRIPTION: &str = "Print this message or the help of the given subcommand(s)";

/// Makes `program` list its subcommands by group. The help of the subcommands does not change.
pub(super) fn with_grouped_subcommands(program: Command) -> Command {
    let mut template = String::from("{about-with-newline}\n{usage-heading} {usage}\n\n");
    // Scripts find the subcommands below this line, so the groups are nested under it.
    template.push_str("Commands:\n");
    template.push_str(&subcommand_list(&program));
    template.push_str("Options:\n{options}{after-help}");

    program.help_template(template)
}

/// Returns the groups, each followed by a blank line.
fn subcommand_list(program: &Command) -> String {
    let width = grouped_names().map(str::len).max().unwrap_or_default();

    let mut list = String::new();
    for &(heading, names) in GROUPS {
        list.push_str(&format!("  {heading}:\n"));
        for &name in names {
            list.push_str(&format!("    {name:width$}  {}\n", description(program, name)));
        }
        list.push('\n');
    }
    list
}

fn grouped_names() -> impl Iterator<Item = &'static str> {
    GROUPS.iter().flat_map(|&(_, names)| names).copied()
}

fn description(program: &Command, name: &str) -> String {
    if name == "help" {
        return HELP_DESCRIPTION.to_owned();
    }

    let about = program.find_subcommand(name).and_then(Command::get_about);
    about.map(ToString::to_string).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;
    use crate::cli::program::{Arguments, EXIT_CODES};

    /// Returns the program with clap's own help layout, and with the `help` subcommand.
    fn ungrouped() -> Command {
        let mut program = Arguments::command();
        program.build();
        program
    }

    fn grouped() -> Command {
        with_grouped_subcommands(Arguments::command())
    }

    fn help_text(program: Command, words: &[&str]) -> String {
        let command_line = ["connect-node"].iter().chain(words);
        program.try_get_matches_from(command_line).unwrap_err().to_string()
    }

    #[test]
    fn every_subcommand_is_in_one_group() {
        let program = ungrouped();
        let mut defined: Vec<_> = program.get_subcommands().map(Command::get_name).collect();
        defined.sort_unstable();

        let mut listed: Vec<_> = grouped_names().collect();
        listed.sort_unstable();

        assert_eq!(listed, defined, "update GROUPS in src/cli/program/help.rs");
    }

    #[test]
    fn help_describes_every_subcommand() {
        let text = help_text(grouped(), &["--help"]);
        assert!(text.contains("\n\nCommands:\n  Run a worker:\n    quickstart  "), "{text}");
        assert!(text.contains("\n\nOptions:\n  -h, --help"), "{text}");
        assert!(text.trim_end().ends_with(EXIT_CODES), "{text}");

        let program = ungrouped();
        for subcommand in program.get_subcommands() {
            let start = format!("    {}  ", subcommand.get_name());
            let listed = text.lines().find_map(|line| line.strip_prefix(start.as_str()));
            let about = subcommand.get_about().unwrap().to_string();
            assert_eq!(listed.map(str::trim_start), Some(about.as_str()), "{text}");
        }
    }

    #[test]
    fn help_of_subcommands_is_unchanged() {
        for words in [["help", "topics"], ["status", "--help"]] {
            assert_eq!(help_text(grouped(), &words), help_text(Arguments::command(), &words));
        }
    }
}
