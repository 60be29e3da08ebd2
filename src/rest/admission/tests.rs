use futures_util::FutureExt;
use tokio::time::Instant;

use super::usage::SLOW_AFTER;
use super::*;

fn user(name: &str) -> Caller {
    Caller { user: Some(name.to_owned()), ..Caller::default() }
}

/// Admits requests until one is rejected or would have to queue.
fn fill(admission: &Admission, name: &str, demand: Demand) -> Vec<Ticket> {
    let caller = user(name);
    std::iter::from_fn(|| admission.admit(&caller, demand).now_or_never()?.ok()).collect()
}

#[test]
fn requests_are_classified_by_route_and_query() {
    let viewer = Requirement::Role(Role::View);

    for (route, requirement, query, demand) in [
        ("/health", Requirement::Role(Role::Probe), "wait=1", Demand::Probe),
        ("/cluster/self", Requirement::Peer, "", Demand::Probe),
        ("/connectors/{connector}/health", viewer, "", Demand::Ordinary),
        ("/connectors/{connector}/logs", viewer, "wait=0", Demand::Ordinary),
        ("/connectors/{connector}/logs", viewer, "wait=8000", Demand::Wait),
        ("/topics/{topic}/records", viewer, "wait=8000", Demand::Wait),
        ("/connectors/{connector}/tap", viewer, "since=a", Demand::Wait),
        ("/connectors/{connector}/connection-test", viewer, "", Demand::Wait),
        ("/replications", viewer, "", Demand::Ordinary),
        ("/replications", Requirement::Role(Role::Edit), "", Demand::Wait),
        ("/connectors/{connector}/trial", viewer, "", Demand::Trial),
    ] {
        assert_eq!(Demand::of(route, requirement, &Query::parse(query)), demand, "{route}?{query}");
    }
}

#[tokio::test(start_paused = true)]
async fn long_polls_are_limited_per_user_and_in_total() {
    let admission = Admission::new(&Limits::default());

    let mut polls = Vec::from(["a", "b", "c", "d", "e"].map(|name| fill(&admission, name, Demand::Wait)));
    assert_eq!(polls.iter().map(Vec::len).collect::<Vec<_>>(), [32, 32, 32, 32, 0]);

    let error = admission.admit(&user("a"), Demand::Wait).await.err().unwrap();
    assert!(error.status == StatusCode::TOO_MANY_REQUESTS && error.message.contains("for one user"), "{error:?}");
    assert!(admission.admit(&user("a"), Demand::Ordinary).await.is_ok());

    polls.remove(0);
    assert!(admission.admit(&user("e"), Demand::Wait).await.is_ok());
}

#[tokio::test(start_paused = true)]
async fn requests_queue_behind_quick_ones_and_are_refused_behind_slow_ones() {
    let admission = Admission::new(&Limits::default());
    let mut running = ["a", "b"].map(|name| fill(&admission, name, Demand::Ordinary));
    assert_eq!(running.each_ref().map(Vec::len), [160, 64]);

    let caller = user("c");
    let (queued, ()) =
        tokio::join!(biased; admission.admit(&caller, Demand::Ordinary), async { running[1].truncate(63) });
    assert!(queued.is_ok());

    let started_at = Instant::now();
    assert!(admission.admit(&caller, Demand::Ordinary).await.is_err());
    assert!(started_at.elapsed() < SLOW_AFTER * 2);
    assert!(admission.admit(&caller, Demand::Probe).await.is_ok());
}

#[tokio::test(start_paused = true)]
async fn one_user_cannot_take_all_turns_for_trials() {
    let admission = Admission::new(&Limits::default());

    let trials = ["a", "b", "c"].map(|name| fill(&admission, name, Demand::Trial));

    assert_eq!(trials.each_ref().map(Vec::len), [2, 2, 0]);
    assert!(admission.admit(&user("c"), Demand::Trial).await.is_err());
}

#[tokio::test]
async fn large_responses_are_refused_while_others_are_unread() {
    let admission = Admission::new(&Limits { response_budget: 2 << 20, ..Limits::default() });
    let respond = async |name: &str, bytes: usize| {
        let ticket = admission.admit(&user(name), Demand::Ordinary).await?;
        ticket.hold_until_sent(Response::new(Bytes::from(vec![0; bytes]).into())).await
    };

    let of_a = respond("a", 1 << 20).await.unwrap();
    assert!(respond("a", 1 << 20).await.unwrap_err().message.contains("for one user"));

    let _of_b = respond("b", 1 << 20).await.unwrap();
    assert!(respond("c", 1 << 20).await.unwrap_err().message.contains("for all users"));
    assert!(respond("a", SMALL_RESPONSE_BYTES).await.is_ok());

    drop(of_a);
    assert!(respond("a", 8 << 20).await.is_ok());
}
