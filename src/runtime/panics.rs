//! Catches panics and turns them into values that carry the message, location and backtrace.

use std::any::Any;
use std::borrow::Cow;
use std::cell::{Cell, RefCell};
use std::io::{self, Write};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::Pin;
use std::sync::Once;
use std::task::{Context as TaskContext, Poll};

use connect_config::providers::hide;
use connect_pipeline::{Failure, Phase};

use crate::runtime::backtraces::LazyBacktrace;

/// The details of a caught panic.
#[derive(Debug)]
pub struct Panic {
    pub message: String,
    /// File and line.
    pub location: String,
    pub backtrace: LazyBacktrace,
}

impl Panic {
    /// Converts the panic into the failure of a task or connector.
    pub fn into_failure(self, phase: Phase) -> Failure {
        let message = format!("panic at {}: {}", self.location, self.message);
        Failure { backtrace: Some(self.backtrace.to_string()), ..Failure::from_message(phase, message) }
    }
}

thread_local! {
    /// The latest panic on this thread. The code that caught it reads it within the same poll, so no other panic can
    /// overwrite it.
    static LAST_PANIC: RefCell<Option<Panic>> = const { RefCell::new(None) };
    /// The nesting depth of [`catch`] on this thread.
    static CATCH_DEPTH: Cell<usize> = const { Cell::new(0) };
}

/// Installs a hook that saves the message, location and backtrace of a panic for [`catch`] on the same thread. Panics
/// outside of [`catch`], such as on a plugin's own threads, go to the previous hook. If such a panic's message contains
/// a secret, a redacted line is printed instead. Repeated calls have no effect.
pub fn install_panic_hook() {
    static INSTALLED: Once = Once::new();
    INSTALLED.call_once(|| {
        let previous_hook = std::panic::take_hook();
        std::panic::set_hook(Box::new(move |info| {
            let message = payload_text(info.payload());
            let location = info.location().map_or_else(|| "an unknown location".into(), ToString::to_string);
            if CATCH_DEPTH.get() == 0 {
                match redacted_panic_line(&location, &message) {
                    None => previous_hook(info),
                    // Nothing can be done if stderr is closed.
                    Some(line) => _ = writeln!(io::stderr(), "{line}"),
                }
                return;
            }
            let panic = Panic { message, location, backtrace: LazyBacktrace::capture() };
            tracing::error!(location = panic.location, message = panic.message, "panic");
            LAST_PANIC.with(|last| *last.borrow_mut() = Some(panic));
        }));
    });
}

/// Returns a redacted line to print for a panic whose message contains a config provider secret.
fn redacted_panic_line(location: &str, message: &str) -> Option<String> {
    match hide(message) {
        Cow::Borrowed(_) => None,
        Cow::Owned(message) => Some(format!("panic at {location}: {message}")),
    }
}

fn payload_text(payload: &(dyn Any + Send)) -> String {
    let text = payload.downcast_ref::<&str>().map(ToString::to_string);
    text.or_else(|| payload.downcast_ref::<String>().cloned()).unwrap_or_else(|| "a panic without a message".into())
}

fn take_panic(payload: Box<dyn Any + Send>) -> Panic {
    LAST_PANIC.with(|last| last.borrow_mut().take()).unwrap_or_else(|| Panic {
        message: payload_text(&*payload),
        location: "an unknown location".into(),
        backtrace: LazyBacktrace::default(),
    })
}

/// Calls `f` and turns a panic into a value.
pub fn catch<T>(f: impl FnOnce() -> T) -> Result<T, Panic> {
    // Unwind safety: everything that `f` touched is dropped, or belongs to a plugin that is not called again.
    CATCH_DEPTH.set(CATCH_DEPTH.get() + 1);
    let result = catch_unwind(AssertUnwindSafe(f));
    CATCH_DEPTH.set(CATCH_DEPTH.get() - 1);
    result.map_err(take_panic)
}

/// A future that returns a panic of the inner future as an error.
pub struct Caught<F>(pub F);

impl<F: Future + Unpin> Future for Caught<F> {
    type Output = Result<F::Output, Panic>;
    fn poll(mut self: Pin<&mut Self>, context: &mut TaskContext<'_>) -> Poll<Self::Output> {
        match catch(|| Pin::new(&mut self.0).poll(context)) {
            Ok(poll) => poll.map(Ok),
            Err(panic) => Poll::Ready(Err(panic)),
        }
    }
}

#[cfg(test)]
mod tests {
    use connect_api::testing::props;
    use connect_config::providers::Providers;

    use super::*;

    #[test]
    fn uncaught_panic_message_is_redacted() {
        let class = "org.apache.kafka.common.config.provider.EnvVarConfigProvider";
        let worker = props([("config.providers", "env"), ("config.providers.env.class", class)]);
        let providers = Providers::new(&worker, &props([("PASSWORD", "hunter2-of-a-thread")])).unwrap();
        providers.resolve(&props([("password", "${env:PASSWORD}")])).unwrap();
        let line = redacted_panic_line("a.rs:1:2", "no login with hunter2-of-a-thread");
        assert_eq!(line.as_deref(), Some("panic at a.rs:1:2: no login with ${env:PASSWORD}"));
        assert_eq!(redacted_panic_line("a.rs:1:2", "no login"), None);
    }
}
