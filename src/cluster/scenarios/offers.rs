//! Tests that a worker publishes its drain and its profile, and acts on them once it has read them back.

use super::*;
use crate::profile::{Constraints, Labels, Offer};

fn offer(is_drained: bool) -> Offer {
    Offer { is_drained, ..Offer::default() }
}

impl Scenario {
    fn set_offer(&mut self, offer: Offer) -> Vec<String> {
        self.plane.set_offer(offer);
        self.step(Event::Tick)
    }

    /// Delivers this worker's record with its current offer.
    fn fold_offer(&mut self, settled: bool) -> Vec<String> {
        let offer = self.plane.offer().clone();

        self.members[0] = Member { state: offer.state(), profile: offer.profile, settled, ..self.members[0].clone() };
        self.fold()
    }
}

#[test]
fn drained_worker_stops_gracefully_and_takes_its_share_again_afterwards() {
    let mut worker = Scenario::running("connector-c", NO_SET);

    assert_eq!(worker.set_offer(offer(true)), ["offer, settled"]);
    assert_eq!(worker.fold_offer(true), ["stop connector-c #1"]);

    assert_eq!(worker.set_offer(offer(false)), ["offer, unsettled"]);
}

#[test]
fn offer_is_repeated_until_it_is_read_back() {
    let mut worker = Scenario::joined();
    let offers = |output: Vec<String>| output.iter().filter(|action| action.starts_with("offer")).count();

    assert_eq!(offers(worker.set_offer(offer(true))), 1);
    assert_eq!(offers(worker.wait(4_000)), 0);
    assert_eq!(offers(worker.wait(2_000)), 1);

    worker.fold_offer(true);
    assert_eq!(offers(worker.wait(6_000)), 0);

    // An earlier record is stored late.
    worker.members[0].state = MemberState::Joined;
    assert_eq!(offers(worker.fold()), 1);
}

#[test]
fn changed_plugins_are_published_without_stopping_units() {
    let mut worker = Scenario::running("connector-c", NO_SET);
    worker.set_offer(offer(false));
    worker.fold_offer(true);

    assert_eq!(worker.set_offer(Offer { has_unpublished_plugins: true, ..offer(false) }), ["offer, settled"]);

    worker.members[0].plugins = Some(Arc::new(["a.New".to_owned()].into()));
    assert_eq!(worker.set_offer(offer(false)), NO_ACTIONS);
    assert_eq!(worker.fold(), NO_ACTIONS);
}

#[test]
fn unit_stops_when_no_worker_has_its_labels() {
    let mut worker = Scenario::running("connector-c", NO_SET);
    worker.set_offer(offer(false));
    assert_eq!(worker.fold_offer(true), NO_ACTIONS);

    let labels = Some(Labels::from([("pool".to_owned(), "big".to_owned())]));
    worker.wanted[0].constraints = Arc::new(Constraints { connector: "c".into(), labels });

    assert_eq!(worker.fold(), ["stop connector-c #1"]);
}
