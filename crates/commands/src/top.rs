//! `connect-node top`: the table of `ls`, kept up to date. This module handles the terminal and the polling.

mod screen;

use std::io::{self, Write};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{self, Receiver};
use std::thread;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use connect_client::{Client, Error};
use connect_rest_model::Overview;
use crossterm::event::{self, Event};
use crossterm::{cursor, execute, queue, terminal};
use signal_hook::consts::{SIGHUP, SIGINT, SIGQUIT, SIGTERM};

use crate::format::parse_duration;
use crate::list::SortKey;
use crate::{Connection, Console, UsageError, cluster};
use screen::Screen;

/// How often to check for new data and signals while no key is pressed.
const TICK: Duration = Duration::from_millis(100);

/// Workers cache their figures for this long.
const MIN_INTERVAL: Duration = Duration::from_secs(1);

/// Options of `connect-node top`.
#[derive(clap::Args)]
pub struct Arguments {
    /// Show only these connectors. A name may contain * and ?.
    #[arg(value_name = "CONNECTOR")]
    connectors: Vec<String>,
    /// The initial order: name, health, rate, lag, dead-letters or changed.
    #[arg(long, value_enum, default_value = "health", hide_possible_values = true, value_name = "COLUMN")]
    sort: SortKey,
    /// The time between updates, at least 1s.
    #[arg(long, value_name = "DURATION", default_value = "2s", value_parser = parse_duration)]
    interval: Duration,
    #[command(flatten)]
    connection: Connection,
}

pub fn run(arguments: &Arguments, console: &Console) -> Result<()> {
    if !console.is_interactive() {
        bail!(UsageError("`top` needs a terminal; use `ls` or `ls --json` in scripts and pipes".into()));
    }
    let client = arguments.connection.client()?;
    let progress = console.progress("Reading the state of the cluster");
    let mut screen = Screen::new(cluster::overview(&client, true)?, arguments.connectors.clone(), arguments.sort);
    drop(progress);
    let updates = poll(client, arguments.interval.max(MIN_INTERVAL))?;

    // A signal must not end the process before the terminal is restored.
    let is_signalled = Arc::new(AtomicBool::new(false));
    for signal in [SIGHUP, SIGINT, SIGQUIT, SIGTERM] {
        signal_hook::flag::register(signal, is_signalled.clone())?;
    }
    let _full_screen = FullScreen::enter().context("cannot set up the terminal")?;
    let mut is_outdated = true;
    while !is_signalled.load(Ordering::Relaxed) {
        if let Ok(update) = updates.try_recv() {
            screen.update(update);
            is_outdated = true;
        }
        if std::mem::take(&mut is_outdated) {
            draw(&mut screen, console)?;
        }
        if event::poll(TICK)? {
            if let Event::Key(key) = event::read()?
                && screen.press(key).is_break()
            {
                break;
            }
            is_outdated = true;
        }
    }
    Ok(())
}

/// Reads the overview on another thread, so that keys work while a worker is slow. The thread ends with the receiver.
fn poll(client: Client, interval: Duration) -> io::Result<Receiver<Result<Overview, Error>>> {
    let (sender, receiver) = mpsc::sync_channel(0);
    thread::Builder::new().name("top".into()).spawn(move || {
        loop {
            thread::sleep(interval);
            if sender.send(cluster::overview(&client, true)).is_err() {
                return;
            }
        }
    })?;
    Ok(receiver)
}

fn draw(screen: &mut Screen, console: &Console) -> io::Result<()> {
    let (columns, rows) = terminal::size().ok().filter(|size| size.0 > 0 && size.1 > 0).unwrap_or((80, 24));
    let mut frame = Vec::new();
    // Erasing the rest of a line that fills the last column would erase that column too.
    for (row, line) in (0..rows).zip(screen.lines(usize::from(columns - 1), usize::from(rows))) {
        queue!(frame, cursor::MoveTo(0, row))?;
        frame.write_all(console.render(&line).as_bytes())?;
        queue!(frame, terminal::Clear(terminal::ClearType::UntilNewLine))?;
    }
    console.raw(&frame)
}

/// Keeps the terminal in raw mode and on its alternate screen, and restores it when dropped, even by a panic.
struct FullScreen;

impl FullScreen {
    fn enter() -> io::Result<FullScreen> {
        terminal::enable_raw_mode()?;
        let guard = FullScreen;
        execute!(io::stdout(), terminal::EnterAlternateScreen, cursor::Hide)?;
        Ok(guard)
    }
}

impl Drop for FullScreen {
    fn drop(&mut self) {
        // These fail only if the terminal is gone.
        drop(execute!(io::stdout(), cursor::Show, terminal::LeaveAlternateScreen));
        drop(terminal::disable_raw_mode());
    }
}
