//! Keeps one token valid for all clients of a login.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};
use std::{fmt, thread};

use parking_lot::{Condvar, Mutex};

use crate::token::now_ms;
use crate::{Login, Refresh, Token, TokenError, TokenSource};

/// The longest uninterrupted sleep. Tokens expire by the wall clock, which also advances during a suspend.
const MAX_SLEEP_MS: i64 = 10_000;

static RUNNING: Mutex<Vec<(Key, Weak<Handle>)>> = Mutex::new(Vec::new());

#[derive(PartialEq)]
pub(crate) enum Key {
    BuiltIn(Login),
    Custom(String, Refresh),
}

type Subscriber = Box<dyn Fn(Result<&Token, &TokenError>) + Send>;

/// A token that a background thread renews. The thread ends when the last clone and subscription are dropped.
#[derive(Clone)]
pub struct SharedToken(Arc<Handle>);

/// Stops the thread when it is dropped.
struct Handle(Arc<Inner>);

struct Inner {
    description: String,
    state: Mutex<State>,
    changed: Condvar,
    /// Locked before `state`, and while subscribers run, so that they see results in order.
    subscribers: Mutex<Subscribers>,
}

#[derive(Default)]
struct State {
    token: Option<Arc<Token>>,
    /// The error of the latest attempt.
    error: Option<TokenError>,
    stopped: bool,
}

#[derive(Default)]
struct Subscribers {
    next_id: u64,
    all: Vec<(u64, Subscriber)>,
}

/// Ends a subscription when it is dropped. The drop waits for a running callback.
#[must_use]
pub struct Subscription {
    token: SharedToken,
    id: u64,
}

impl State {
    fn valid_token(&self) -> Option<Arc<Token>> {
        self.token.clone().filter(|token| token.expires_at_ms > now_ms())
    }

    fn result(&self) -> Option<Result<Arc<Token>, TokenError>> {
        self.valid_token().map(Ok).or_else(|| self.error.clone().map(Err))
    }
}

impl SharedToken {
    /// Shares the tokens of a source that is not built in. If one with the same `key` is already running, `source` is
    /// dropped. The key is never shown, whereas `description` appears in the log.
    pub fn with_source(key: &str, description: &str, refresh: Refresh, source: Box<dyn TokenSource>) -> SharedToken {
        SharedToken::get_or_start(Key::Custom(key.to_owned(), refresh), description, refresh, source)
    }

    pub(crate) fn get_or_start(key: Key, description: &str, refresh: Refresh, source: Box<dyn TokenSource>) -> Self {
        let mut running = RUNNING.lock();
        running.retain(|(_, handle)| handle.strong_count() > 0);
        if let Some(handle) = running.iter().filter(|(other, _)| *other == key).find_map(|(_, weak)| weak.upgrade()) {
            return SharedToken(handle);
        }
        let inner = Arc::new(Inner {
            description: description.to_owned(),
            state: Mutex::default(),
            changed: Condvar::new(),
            subscribers: Mutex::default(),
        });
        let handle = Arc::new(Handle(inner.clone()));
        match thread::Builder::new().name("token-renewal".into()).spawn(move || inner.renew(source, refresh)) {
            Ok(_) => running.push((key, Arc::downgrade(&handle))),
            Err(error) => handle.0.publish(Err(TokenError::permanent(format!("cannot start a thread: {error}")))),
        }
        SharedToken(handle)
    }

    fn inner(&self) -> &Inner {
        &self.0.0
    }

    /// Returns the token, unless there is none yet or it has expired.
    pub fn current(&self) -> Option<Arc<Token>> {
        self.inner().state.lock().valid_token()
    }

    /// Returns the error of the latest attempt, even if an earlier token is still valid.
    pub fn last_error(&self) -> Option<TokenError> {
        self.inner().state.lock().error.clone()
    }

    /// Waits for a valid token. It returns a permanent error at once, and a retriable one after `timeout`.
    pub fn wait(&self, timeout: Duration) -> Result<Arc<Token>, TokenError> {
        let inner = self.inner();
        let started = Instant::now();
        let mut state = inner.state.lock();
        loop {
            let remaining = timeout.saturating_sub(started.elapsed());
            match state.result() {
                Some(Ok(token)) => return Ok(token),
                Some(Err(error)) if !error.retriable || remaining.is_zero() => return Err(error),
                None if remaining.is_zero() => {
                    return Err(TokenError::retriable(format!(
                        "timed out waiting for a token ({})",
                        inner.description
                    )));
                }
                _ => inner.changed.wait_for(&mut state, remaining),
            };
        }
    }

    /// Calls `subscriber` with the current result, if there is one, and with each later token. It receives errors only
    /// while there is no valid token. It must not block, or start or end a subscription.
    pub fn subscribe(&self, subscriber: impl Fn(Result<&Token, &TokenError>) + Send + 'static) -> Subscription {
        let mut subscribers = self.inner().subscribers.lock();
        let result = self.inner().state.lock().result();
        if let Some(result) = result {
            subscriber(result.as_deref());
        }
        let id = subscribers.next_id;
        subscribers.next_id += 1;
        subscribers.all.push((id, Box::new(subscriber)));
        Subscription { token: self.clone(), id }
    }
}

impl Inner {
    fn renew(&self, mut source: Box<dyn TokenSource>, refresh: Refresh) {
        let login = self.description.as_str();
        let (mut failures, mut reported_expiry) = (0_u32, false);
        loop {
            let result = fetch_valid(source.as_mut());
            let now = now_ms();
            let delay_ms = match &result {
                Ok(token) => {
                    if failures > 0 {
                        tracing::info!(login, failures, "the login works again");
                    }
                    tracing::debug!(login, ?token, "got a token");
                    (failures, reported_expiry) = (0, false);
                    refresh.renewal_delay_ms(token.expires_at_ms - now, fastrand::f64())
                }
                Err(error) => {
                    failures = failures.saturating_add(1);
                    let lifetime_ms = self.state.lock().token.as_ref().map(|token| token.expires_at_ms - now);
                    let remaining_ms = lifetime_ms.filter(|ms| *ms > 0);
                    if lifetime_ms.is_some() && remaining_ms.is_none() && !reported_expiry {
                        reported_expiry = true;
                        tracing::error!(login, "the token has expired and cannot be renewed; retrying: {error}");
                    } else if failures == 1 {
                        tracing::warn!(login, remaining_ms, "cannot get a token; retrying: {error}");
                    }
                    refresh.retry_delay_ms(failures, error.retriable, remaining_ms)
                }
            };
            self.publish(result);
            if !self.sleep_until(now.saturating_add(delay_ms)) {
                return;
            }
        }
    }

    fn publish(&self, result: Result<Token, TokenError>) {
        let subscribers = self.subscribers.lock();
        let result = result.map(Arc::new);
        let mut state = self.state.lock();
        match &result {
            Ok(token) => (state.token, state.error) = (Some(token.clone()), None),
            Err(error) => state.error = Some(error.clone()),
        }
        let is_news = result.is_ok() || state.valid_token().is_none();
        drop(state);
        self.changed.notify_all();
        if is_news {
            subscribers.all.iter().for_each(|(_, subscriber)| subscriber(result.as_deref()));
        }
    }

    /// Returns false if the token is no longer needed.
    fn sleep_until(&self, deadline_ms: i64) -> bool {
        let mut state = self.state.lock();
        loop {
            let remaining_ms = deadline_ms - now_ms();
            if state.stopped || remaining_ms <= 0 {
                return !state.stopped;
            }
            self.changed.wait_for(&mut state, Duration::from_millis(remaining_ms.min(MAX_SLEEP_MS).unsigned_abs()));
        }
    }
}

fn fetch_valid(source: &mut dyn TokenSource) -> Result<Token, TokenError> {
    let fetched = catch_unwind(AssertUnwindSafe(|| source.fetch()));
    let token = fetched.unwrap_or_else(|_| Err(TokenError::permanent("the token source panicked")))?;
    match now_ms().saturating_sub(token.expires_at_ms) {
        ..0 => Ok(token),
        age_ms => Err(TokenError::retriable(format!(
            "the token expired {} seconds ago; replace it, or check the clock of this machine",
            age_ms / 1000
        ))),
    }
}

impl Drop for Handle {
    fn drop(&mut self) {
        self.0.state.lock().stopped = true;
        self.0.changed.notify_all();
    }
}

impl Drop for Subscription {
    fn drop(&mut self) {
        self.token.inner().subscribers.lock().all.retain(|(id, _)| *id != self.id);
    }
}

impl fmt::Debug for SharedToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("SharedToken").field(&self.inner().description).finish()
    }
}

impl fmt::Debug for Subscription {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Subscription").field(&self.token).finish()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::{Receiver, SyncSender, channel, sync_channel};

    use super::*;
    use crate::testing::{PATIENCE, props};

    /// A value and its lifetime in milliseconds, or an error.
    type Step = Result<(&'static str, i64), TokenError>;

    /// Completes each fetch with the next step that the test sends.
    struct Script(Receiver<Step>);

    impl TokenSource for Script {
        fn fetch(&mut self) -> Result<Token, TokenError> {
            let (value, lifetime_ms) = self.0.recv().map_err(|_| TokenError::permanent("the script ended"))??;
            Ok(Token::new(value.to_owned(), now_ms() + lifetime_ms, None))
        }
    }

    /// Starts a source whose tokens are renewed an hour before they expire.
    fn start(key: &str) -> (SharedToken, SyncSender<Step>) {
        let (steps, receiver) = sync_channel(0);
        let settings = [("sasl.login.refresh.buffer.seconds", "3600"), ("sasl.login.refresh.min.period.seconds", "0")];
        let refresh = Refresh::new(&props(&settings)).unwrap();
        (SharedToken::with_source(key, "test", refresh, Box::new(Script(receiver))), steps)
    }

    fn watch(token: &SharedToken) -> (Subscription, impl Fn() -> String + use<>) {
        let (sender, receiver) = channel();
        let subscription = token.subscribe(move |result| {
            sender.send(result.map_or_else(ToString::to_string, |token| token.value.clone())).ok();
        });
        (subscription, move || receiver.recv_timeout(PATIENCE).unwrap())
    }

    #[test]
    fn keeps_the_old_token_through_an_outage_and_then_renews_it() {
        let (token, steps) = start("outage");
        let (_subscription, next) = watch(&token);
        steps.send(Err(TokenError::retriable("not yet"))).unwrap();
        assert_eq!(next(), "not yet");
        assert_eq!(token.wait(Duration::from_millis(1)).unwrap_err().message, "not yet");

        // The lifetime exceeds the buffer by enough for a slow machine, and the renewal follows within two seconds.
        steps.send(Ok(("first", 3_602_000))).unwrap();
        assert_eq!(next(), "first");
        steps.send(Err(TokenError::retriable("down"))).unwrap();
        steps.send(Err(TokenError::retriable("down"))).unwrap();
        assert_eq!(token.current().unwrap().value, "first");
        assert_eq!(token.last_error().unwrap().message, "down");

        steps.send(Ok(("second", 7_200_000))).unwrap();
        assert_eq!(next(), "second");
        assert_eq!(token.last_error(), None);
        assert_eq!(watch(&token).1(), "second");
    }

    #[test]
    fn does_not_hand_out_expired_tokens_or_wait_after_a_permanent_error() {
        let (token, steps) = start("expired");
        let (_subscription, next) = watch(&token);
        steps.send(Ok(("old", -5000))).unwrap();
        assert!(next().starts_with("the token expired"));
        assert_eq!(token.current(), None);
        steps.send(Err(TokenError::permanent("wrong secret"))).unwrap();
        assert_eq!(token.wait(Duration::MAX).unwrap_err().message, "wrong secret");
    }

    #[test]
    fn equal_logins_share_a_source_until_the_last_user_leaves() {
        let (first, steps) = start("shared");
        let (second, unused_steps) = start("shared");
        assert!(unused_steps.send(Ok(("other", 1))).is_err());
        steps.send(Ok(("token", 7_200_000))).unwrap();
        assert_eq!(second.wait(PATIENCE).unwrap().value, "token");
        drop((first, second));
        // The thread drops its source instead of fetching again.
        assert!(steps.send(Ok(("late", 1))).is_err());
    }
}
