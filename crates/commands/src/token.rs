//! Implements `token`, which creates a token for the REST API. It contacts no worker, and stores nothing.

use anyhow::{Context, Result};
use connect_access::{ANONYMOUS, Token};

use crate::Console;

#[derive(clap::Args)]
pub struct Arguments {
    /// The user that the token signs in as.
    #[arg(value_parser = parse_user)]
    user: String,
    /// Print the user, the token and the line as JSON.
    #[arg(long)]
    json: bool,
}

/// Accepts the names that need no escaping in a properties file or in basic authentication.
fn parse_user(name: &str) -> Result<String, String> {
    if name.is_empty() || !name.chars().all(|c| c.is_alphanumeric() || "._-@".contains(c)) {
        return Err("use only letters, digits and the characters . _ - @".into());
    }
    if [ANONYMOUS, "authenticated"].contains(&name) || name.starts_with("group.") {
        return Err("this name has a special meaning in the access file; choose another".into());
    }
    Ok(name.to_owned())
}

pub fn run(Arguments { user, json }: &Arguments, console: &Console) -> Result<()> {
    let token = Token::generate().context("cannot generate random bytes")?;
    let line = format!("{user}={}", token.hash());
    if *json {
        return Ok(console.json(&serde_json::json!({"user": user, "token": token.secret(), "line": line}))?);
    }
    console.line(format!("Token, shown once:       {}", token.secret()))?;
    console.line(format!("Line for the users file: {line}"))?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use connect_access::{AccessControl, Credentials, Users};

    use super::*;

    #[test]
    fn printed_token_signs_in_with_the_printed_line() {
        let console = Console::captured();
        run(&Arguments { user: "ci".into(), json: false }, &console).unwrap();
        let output = console.take_output();
        let values: Vec<&str> = output.lines().filter_map(|line| line.rsplit(' ').next()).collect();
        let (user, hash) = values[1].split_once('=').unwrap();
        let control = AccessControl::default();
        control.set_users("users", Users::parse(&[(user.to_owned(), hash.to_owned())].into()).unwrap());
        let caller = control.identify(&Credentials::Bearer(values[0].to_owned()), None, None).unwrap();
        assert_eq!(caller.name(), "ci");
    }

    #[test]
    fn names_that_would_be_misread_are_rejected() {
        assert!(parse_user("ann@example.com").is_ok());
        for name in ["", "a b", "a=b", "a:b", "#a", "a\nops", "anonymous", "group.shop"] {
            assert!(parse_user(name).is_err(), "{name}");
        }
    }
}
