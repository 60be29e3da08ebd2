//! Measures the instruction count of each function with valgrind's callgrind tool.

use std::collections::{BTreeMap, HashMap};
use std::process::Stdio;
use std::time::Duration;

use tokio::process::Command;

/// The timeout for `strip` and `valgrind`. A run takes a few seconds on an idle machine.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(300);

/// Instruction and call counts by function name.
pub struct Profile(HashMap<String, Cost>);

#[derive(Default)]
struct Cost {
    /// Includes the function's callees.
    instructions: u64,
    calls: u64,
}

impl Profile {
    /// Profiles an ignored helper test of this binary, with `variable` set in its environment.
    pub async fn from_test(test: &str, variable: &str) -> Profile {
        assert_eq!(std::env::consts::ARCH, "x86_64", "instruction counts are recorded for x86-64 only");
        let version = Command::new("valgrind").arg("--version").output().await;
        version.expect("cannot run valgrind; on Debian: apt install valgrind");
        let directory = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
        let (program, profile) = (directory.path().join("it"), directory.path().join("profile"));
        // Strip the debug info, because valgrind takes longer to load it than to run the workload.
        let mut strip = Command::new("strip");
        strip.arg("--strip-debug").arg("-o").arg(&program).arg(std::env::current_exe().unwrap());
        run_and_capture(strip).await;
        let mut valgrind = Command::new("valgrind");
        valgrind.args(["--tool=callgrind", "--compress-strings=no", "--compress-pos=no", "--dump-line=no"]);
        valgrind.arg(format!("--callgrind-out-file={}", profile.display())).arg(&program);
        valgrind.args(["--exact", test, "--ignored", "--nocapture", "--test-threads=1"]).env(variable, "yes");
        let printed = run_and_capture(valgrind).await;
        assert!(printed.contains("1 passed"), "{printed}");
        Profile(costs_by_function(&std::fs::read_to_string(profile).unwrap()))
    }

    /// Returns the instruction count of a function. Panics if the function was never called.
    pub fn instructions(&self, function: &str) -> u64 {
        self.0.get(function).unwrap_or_else(|| panic!("{function} was not called; has it been renamed?")).instructions
    }

    /// Returns how often each function whose name starts with `prefix` was called.
    pub fn calls(&self, prefix: &str) -> BTreeMap<&str, u64> {
        self.0.iter().filter(|(name, _)| name.starts_with(prefix)).map(|(name, cost)| (&**name, cost.calls)).collect()
    }
}

async fn run_and_capture(mut command: Command) -> String {
    let output = command.stdin(Stdio::null()).kill_on_drop(true).output();
    let output =
        tokio::time::timeout(COMMAND_TIMEOUT, output).await.expect("the command should finish in time").unwrap();
    let printed = [output.stdout, output.stderr].concat();
    let printed = String::from_utf8_lossy(&printed).into_owned();
    assert!(output.status.success(), "{command:?}: {printed}");
    printed
}

/// Sums the cost of all calls to each function. Each call site has three lines: `cfn=FUNCTION`, `calls=COUNT LINE` and
/// `LINE INSTRUCTIONS`.
fn costs_by_function(profile: &str) -> HashMap<String, Cost> {
    let (mut functions, mut lines) = (HashMap::<_, Cost>::new(), profile.lines());
    while let Some(line) = lines.next() {
        let Some(function) = line.strip_prefix("cfn=") else { continue };
        let calls = lines.next().and_then(|line| line.strip_prefix("calls=")?.split(' ').next()?.parse::<u64>().ok());
        let instructions = lines.next().and_then(|line| line.split(' ').next_back()?.parse::<u64>().ok());
        let cost = functions.entry(normalized_name(function)).or_default();
        cost.calls += calls.expect("every call should have a count");
        cost.instructions += instructions.expect("every call should be followed by a cost line");
    }
    functions
}

/// Strips the type parameters from a function name. Depending on the compiler, names have the form `Type::function` or
/// `<Type>::function::<Parameters>`.
fn normalized_name(function: &str) -> String {
    let unbracketed = function.trim_start_matches('<').replacen(">::", "::", 1);
    match unbracketed.split_once("::<") {
        // A name that continues after the parameters refers to a closure inside the function, so it is left unchanged.
        Some((name, parameters)) if parameters.ends_with('>') => name.to_owned(),
        _ => unbracketed,
    }
}

#[test]
fn sums_calls_across_function_name_formats() {
    let profile = "fn=main\n7 30\ncfn=app::Queue::take\ncalls=2 0 \n0 500\n\
         cob=libc\ncfn=<app::Queue>::take::<u8>\ncalls=1 0 \
         \n0 40\ncfn=<app::Queue>::take::<u8>::{closure#0}\ncalls=1 0 \n0 3\n";
    let functions = costs_by_function(profile);
    let Cost { instructions, calls } = functions["app::Queue::take"];
    assert_eq!((functions.len(), instructions, calls), (2, 540, 3));
}
