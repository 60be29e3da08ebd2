//! Generates `docs/reference/cli.md` from the `--help` text.

use std::path::Path;

use clap::{Arg, Command, CommandFactory};

use super::{Arguments, EXIT_CODES};

const INTRODUCTION: &str = "\
# CLI reference

<!-- Generated from the --help text. To update, run: bin/regenerate cli -->

Run `connect-node help COMMAND` to see the same information in a terminal, and `connect-node --version` to print the
version. [Operate a cluster](../guides/operate.md) shows the commands at work.
";

const CONNECTION_SECTION: &str = "
## Connection options

These options select the cluster for every command that refers to this section.

| Argument | Description |
| --- | --- |
";

fn page() -> String {
    let mut program = Arguments::command().name("connect-node").disable_help_subcommand(true);
    program.build();
    let mut page = format!("{INTRODUCTION}\n{EXIT_CODES}\n\n| Command | Description |\n| --- | --- |\n");
    for command in visible_subcommands(&program) {
        let name = command.get_name();
        let about = command.get_about().map(ToString::to_string).unwrap_or_default();
        page.push_str(&format!("| [`{name}`](#{name}) | {} |\n", table_cell(&about)));
    }
    page.push_str(CONNECTION_SECTION);
    let status = program.find_subcommand("status").unwrap();
    page.extend(status.get_arguments().filter(|argument| is_connection_option(argument)).map(table_row));
    for command in visible_subcommands(&program) {
        push_section(&mut page, command, &[]);
    }
    page
}

fn is_connection_option(argument: &Arg) -> bool {
    argument.get_help_heading() == Some("Connection")
}

fn visible_subcommands(command: &Command) -> impl Iterator<Item = &Command> {
    command.get_subcommands().filter(|command| !command.is_hide_set() && command.get_name() != "help")
}

/// Appends the sections for `command` and its subcommands. `parents` are the names that precede it on the command line.
fn push_section(page: &mut String, command: &Command, parents: &[&str]) {
    let mut names = parents.to_vec();
    names.push(command.get_name());
    let about = command.get_long_about().or(command.get_about()).map(ToString::to_string).unwrap_or_default();
    let usage = command.clone().render_usage().to_string();
    page.push_str(&format!("\n{} {}\n\n", "#".repeat(names.len() + 1), names.join(" ")));
    page.push_str(&format!("{}\n\n```text\n{}\n```\n", as_sentence(&about), usage.trim_start_matches("Usage: ")));

    // Global options are listed once, for the command that declares them.
    let is_inherited = |argument: &Arg| argument.is_global_set() && !parents.is_empty();
    let rows: String = command
        .get_arguments()
        .filter(|argument| !argument.is_hide_set() && argument.get_long() != Some("help") && !is_inherited(argument))
        .filter(|argument| !is_connection_option(argument))
        .map(table_row)
        .collect();
    if !rows.is_empty() {
        page.push_str(&format!("\n| Argument | Description |\n| --- | --- |\n{rows}"));
    }
    if command.get_arguments().any(is_connection_option) {
        page.push_str("\nIt also takes the [connection options](#connection-options).\n");
    }
    for subcommand in visible_subcommands(command) {
        push_section(page, subcommand, &names);
    }
}

fn table_row(argument: &Arg) -> String {
    let help = argument.get_long_help().or(argument.get_help()).map(ToString::to_string).unwrap_or_default();
    let mut description = table_cell(&help);
    for alias in argument.get_visible_aliases().unwrap_or_default() {
        description.push_str(&format!(" Alias: `--{alias}`."));
    }
    // Flags have the implicit default `false`, which is not worth showing.
    if let Some(default) = argument.get_default_values().first().filter(|_| argument.get_action().takes_values()) {
        description.push_str(&format!(" Default: `{}`.", default.to_string_lossy()));
    }
    format!("| `{argument}` | {description} |\n")
}

fn table_cell(text: &str) -> String {
    as_sentence(text).replace("\n\n", " ").replace('|', "\\|")
}

/// Restores the final period, which clap removes from short help text.
fn as_sentence(text: &str) -> String {
    format!("{}.", text.trim_end().trim_end_matches('.'))
}

/// Regenerate the page with `bin/regenerate cli`.
#[test]
fn cli_reference_is_up_to_date() {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("docs/reference/cli.md");
    let expected = page();
    if std::env::var_os("CONNECT_NODE_WRITE_DOCS").is_some() {
        std::fs::write(&path, &expected).unwrap();
    }
    let actual = std::fs::read_to_string(&path).unwrap_or_default();
    let difference = expected.lines().zip(actual.lines()).find(|(expected, actual)| expected != actual);
    assert!(
        expected == actual,
        "docs/reference/cli.md is out of date; regenerate it with CONNECT_NODE_WRITE_DOCS=1. First difference: \
         {difference:?}"
    );
}
