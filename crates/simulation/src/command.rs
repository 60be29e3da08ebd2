//! Implements the command line of the simulator, `connect-node simulate`. Each seed produces one run, called a history.

use std::io::{self, Write};
use std::time::Instant;

use anyhow::{Result, bail};

use super::rules::RuleSwitches;
use super::setup::SimulationSetup;
use super::{render_history, simulate_many, writes};

/// Options for the cluster simulation.
#[derive(Debug, clap::Args)]
pub struct SimulateArgs {
    /// The random seed, or the first seed if --seeds is given. In a given version, a seed always produces the same
    /// history (sequence of simulated events).
    #[arg(long, default_value_t = 0)]
    seed: u64,
    /// The number of workers. Depending on the seed, one extra worker may join near the end of a run, after the faults
    /// have stopped.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u8).range(1..=10))]
    workers: u8,
    /// The maximum number of connectors and tasks.
    #[arg(long, default_value_t = 12, value_parser = clap::value_parser!(u16).range(4..=200))]
    units: u16,
    /// The number of consecutive seeds to run.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u64).range(1..))]
    seeds: u64,
    /// Print the event history even if no check fails. Requires a single seed.
    #[arg(long, conflicts_with = "seeds")]
    history: bool,
}

/// Runs the simulation and prints its statistics. If a seed fails, also prints its history and returns an error.
pub fn run(arguments: &SimulateArgs) -> Result<()> {
    simulate_and_print(arguments, &mut io::stdout())
}

/// Runs both simulations and prints the results to `out`. Write errors are ignored, so that piping into `head` does not
/// change the exit status.
fn simulate_and_print(arguments: &SimulateArgs, out: &mut impl Write) -> Result<()> {
    let setup = SimulationSetup::new(arguments.workers.into(), arguments.units.into());
    let started_at = Instant::now();
    let threads = std::thread::available_parallelism().map_or(1, usize::from);
    let threads = if arguments.seeds == 1 { 1 } else { threads };
    let (stats, result) = simulate_many(arguments.seed, arguments.seeds, threads, setup, RuleSwitches::ALL, |_| true);
    drop(writeln!(out, "{stats}"));
    let history_count = result.as_ref().err().map_or(arguments.seeds, |(seed, _)| seed - arguments.seed + 1);
    drop(writeln!(out, "{history_count} histories in {:.1} s", started_at.elapsed().as_secs_f64()));
    if let Err((seed, failure)) = result {
        drop(write!(out, "{}", render_history(seed, setup, RuleSwitches::ALL)));
        bail!("seed {seed} fails: {failure}");
    }
    if arguments.history {
        drop(write!(out, "{}", render_history(arguments.seed, setup, RuleSwitches::ALL)));
    }
    simulate_config_writes(arguments, threads, out)
}

/// Runs the config write simulation with the same seeds.
fn simulate_config_writes(arguments: &SimulateArgs, threads: usize, out: &mut impl Write) -> Result<()> {
    let options = writes::Options { workers: arguments.workers.into(), defect: None, transactions: None };
    let (stats, result) = writes::run_many(arguments.seed, arguments.seeds, threads, options, |_| true);
    drop(writeln!(out, "{stats}"));
    if let Err((seed, failure)) = result {
        drop(write!(out, "{}", writes::trace(seed, options)));
        bail!("seed {seed} fails in the config write simulation: {failure}");
    }
    if arguments.history {
        drop(write!(out, "{}", writes::trace(arguments.seed, options)));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A pipe whose reader has exited.
    struct ClosedPipe;

    impl Write for ClosedPipe {
        fn write(&mut self, _: &[u8]) -> io::Result<usize> {
            Err(io::ErrorKind::BrokenPipe.into())
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    #[test]
    fn closed_output_is_not_an_error() {
        let arguments = SimulateArgs { seed: 7, workers: 3, units: 12, seeds: 1, history: true };
        assert!(simulate_and_print(&arguments, &mut ClosedPipe).is_ok());
    }
}
