//! Supervises the actors: detects the failure of each component, and decides when the component is restarted.
//!
//! A panic or error has the following effect in each component:
//!
//! - **Task runner:** its actor is notified once, with the phase, message and backtrace, and the status becomes FAILED
//!   with the trace. The herder restarts the task according to `restart.policy` (by default after an outage). It
//!   can also be restarted manually.
//! - **Connector runner:** as for a task runner, but the tasks keep running. A configuration change also restarts it.
//! - **Task or connector actor:** the worker stops its runner. The status and restart are as for that runner.
//! - **Offset committer:** the task continues. After [`BACKOFF`], the worker starts a new committer, which repeats an
//!   interrupted flush.
//! - **Status actor:** the herder restarts it after [`BACKOFF`], and the control plane repeats the queued writes. The
//!   process exits after [`MAX_STATUS_ACTOR_RESTARTS`] consecutive restarts. The actor also stops with its herder.
//! - **Cluster actor:** this worker declares no other worker dead as a result. Other workers may miss its gossip and
//!   probe it. The herder restarts the actor after [`BACKOFF`], without limit.
//! - **Herder:** all units are hard-stopped. The worker starts a new herder after [`BACKOFF`], without limit. It
//!   rereads the topics, rejoins and resumes from the state in Kafka. A herder whose view of the topics has expired is
//!   replaced in the same way, but without a delay (`herder/view.rs`).
//! - **Reader, writer, committer or partition count monitor of an internal topic:** the process exits with the reason,
//!   because its copy of the topic may be incomplete. The operator must restart it.
//! - **Worker actor:** the process exits, because no supervisor is left.
//! - **Config validation or REST request:** the client gets a 500 response and can retry.
//!
//! # Hangs
//!
//! Only plugin code may hang. It runs in runners and validation calls. Actors only call a plugin's constructor and its
//! `blocking` method, which return immediately. A callback is limited by `task.callback.timeout.ms`, and a validation
//! call by that timeout or one minute, whichever is shorter. After the timeout the code is abandoned: it can no longer
//! write, its thread is a zombie until it returns (`zombies.rs`), and the unit fails. A restart by policy is postponed
//! while there are too many zombie threads.
//!
//! A hung Java plugin leaves no zombie, because its JVM is killed before the unit is reported as ended. The other units
//! in that JVM fail with it. They are not at fault, so they are restarted immediately regardless of their policy, up to
//! a limit. The same applies when another plugin terminates the JVM, or when the JVM exits for an unknown reason.
//!
//! A hung actor would block the thread that all actors share. Safety does not depend on that thread: runners check the
//! lease against the clock themselves and stop when it expires, the REST API stops responding, and the other workers
//! evict this worker and take over its units.
//!
//! # Stopping
//!
//! A runner has `task.shutdown.graceful.timeout.ms` to flush its records and commit, and is then abandoned. After a
//! hard stop, which is used when another worker may hold the unit, it writes nothing at all. Actors stop immediately. A
//! REST request runs to completion even if its client has disconnected, and its records are written atomically. A Java
//! plugin that is still starting can get more time: see `unit/stop_timer.rs`.
//!
//! # Restart policy
//!
//! If `restart.policy` covers its failure, a unit is restarted after an exponential backoff with jitter. The backoff
//! resets after a run that lasts as long as the maximum backoff. After more than `restart.max.attempts` failures within
//! `restart.window.ms`, the circuit breaker opens and the unit must be restarted manually. The status record shows both
//! the backoff and the breaker. `restart_policy.rs` makes the decision, `herder/restart_state.rs` applies it, and
//! docs/internals/supervision.md lists the events that cancel a scheduled restart.
//!
//! # Use of actix
//!
//! An actor is never restarted with its old state; each start calls a factory. The `Supervisor` of actix is not used,
//! because it shares one future with the actor, so a panic would terminate the supervisor too.
//!
//! actix has had no release since 2024. It is only used for addresses, mailboxes and the supervision of a few
//! long-lived actors. A panic in a handler stops the actor without notifying its parent, so user code runs in runners.
//! actix polls all futures of an actor on every wakeup, so each actor has few futures and timers, and one timer
//! monitors all units.

use std::pin::Pin;
use std::time::{Duration, Instant};

use actix::prelude::*;
use futures_util::FutureExt;

use crate::runtime::panics::{Caught, Panic, catch};

/// The mailbox capacity, which applies backpressure only to senders that can wait. Actors send with `do_send`, which
/// ignores this limit, because a deadlock or a lost message would be worse than a longer queue. Their traffic is
/// bounded, because each unit has only a few messages in flight.
pub const MAILBOX_CAPACITY: usize = 1024;

/// The initial and maximum delay before an actor is restarted. The delay doubles with each restart.
pub const BACKOFF: (Duration, Duration) = (Duration::from_millis(100), Duration::from_secs(30));

/// How long an actor must run before its restart backoff is reset.
pub const BACKOFF_RESET_AFTER: Duration = Duration::from_secs(60);

/// Maximum number of consecutive restarts of the status actor. No unit can be claimed without it, so a worker in which
/// it keeps crashing should exit and be replaced.
pub const MAX_STATUS_ACTOR_RESTARTS: u32 = 10;

/// Returns the delay before the next restart, given the number of consecutive restarts so far.
pub fn backoff(restarts: u32) -> Duration {
    let (initial, max) = BACKOFF;
    connect_backoff::exponential(initial, restarts, max)
}

/// Counts the consecutive restarts of one actor.
pub struct RestartCounter {
    pub count: u32,
    last_start: Instant,
}

impl RestartCounter {
    /// Creates a counter for an actor that starts now.
    pub fn new() -> Self {
        RestartCounter { count: 0, last_start: Instant::now() }
    }

    /// Counts a restart and returns the delay before it.
    pub fn next_backoff(&mut self) -> Duration {
        if self.last_start.elapsed() >= BACKOFF_RESET_AFTER {
            self.count = 0;
        }
        let wait = backoff(self.count);
        self.count += 1;
        self.last_start = Instant::now();
        wait
    }
}

impl Default for RestartCounter {
    fn default() -> Self {
        Self::new()
    }
}

/// Starts an actor on the current arbiter. `on_exit` is called once, after the actor stops or panics, or if the factory
/// panics.
pub fn start_supervised<A>(
    make: impl FnOnce(&mut Context<A>) -> A,
    on_exit: impl FnOnce(Option<Panic>) + 'static,
) -> Addr<A>
where
    A: Actor<Context = Context<A>>,
{
    let (sender, receiver) = actix::dev::channel::channel(MAILBOX_CAPACITY);
    let mut context = Context::with_receiver(receiver);
    // Boxed, because tokio generates separate code for each future type.
    let supervised: Pin<Box<dyn Future<Output = ()>>> = match catch(|| make(&mut context)) {
        // Use `map` here, because an `async` block would reserve space for the actor twice.
        Ok(actor) => Box::pin(FutureExt::map(Caught(context.into_future(actor)), |end| on_exit(end.err()))),
        Err(panic) => {
            drop(context);
            Box::pin(async move { on_exit(Some(panic)) })
        }
    };
    actix::spawn(supervised);
    Addr::new(sender)
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use super::*;
    use crate::runtime::panics::install_panic_hook;

    struct Victim;
    impl Actor for Victim {
        type Context = Context<Self>;
    }

    #[derive(Message)]
    #[rtype(result = "()")]
    struct Boom;
    impl Handler<Boom> for Victim {
        type Result = ();
        fn handle(&mut self, _: Boom, _: &mut Context<Self>) {
            panic!("boom in a handler");
        }
    }

    #[derive(Message)]
    #[rtype(result = "()")]
    struct Quit;
    impl Handler<Quit> for Victim {
        type Result = ();
        fn handle(&mut self, _: Quit, context: &mut Context<Self>) {
            context.stop();
        }
    }

    #[test]
    fn actor_exit_is_reported_with_its_cause() {
        install_panic_hook();
        let (exits, received) = mpsc::channel();
        actix::System::new().block_on(async move {
            let notify = |exits: &mpsc::Sender<_>| {
                let exits = exits.clone();
                move |panic| exits.send(panic).unwrap()
            };
            let boom = start_supervised(|_| Victim, notify(&exits));
            assert!(boom.send(Boom).await.is_err(), "the mailbox closes");
            let quit = start_supervised(|_| Victim, notify(&exits));
            quit.send(Quit).await.unwrap();
            let never_built: Addr<Victim> = start_supervised(|_| panic!("boom in the factory"), notify(&exits));
            assert!(never_built.send(Quit).await.is_err());
            actix::clock::sleep(Duration::ZERO).await;
        });
        let exits: Vec<Option<Panic>> = received.try_iter().collect();
        let messages: Vec<_> = exits.iter().map(|end| end.as_ref().map(|panic| panic.message.as_str())).collect();
        assert_eq!(messages, [Some("boom in a handler"), None, Some("boom in the factory")]);
        let panic = exits[0].as_ref().unwrap();
        assert!(panic.location.contains("supervision.rs") && panic.backtrace.to_string().contains("Boom"), "{panic:?}");
    }

    #[test]
    fn backoff_grows_to_its_bound() {
        assert_eq!(backoff(0), BACKOFF.0);
        assert_eq!(backoff(1), BACKOFF.0 * 2);
        assert_eq!(backoff(1000), BACKOFF.1);
    }
}
