//! Moves tasks to new members: first to spread connectors over workers and zones, and then to even out the load.
//!
//! A member takes tasks in *waves*. Each assignment contains only the first wave that has a move for the member, so the
//! next one begins when those tasks have arrived. A wave goes through the tasks in a fixed order, and compares counts
//! with fixed bounds. Its remaining moves are therefore the same in whatever order the tasks arrive. If it always chose
//! the best move instead, each arrival could change the choice, and tasks would stop only to start in the same place.
//!
//! Every move makes a connector more even over workers, or else over zones, or else the load more even, and never harms
//! an earlier of these goals. Levelling therefore ends.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

use super::{Step, TaskAssigner, score};

/// The mean number of tasks per worker or per zone, rounded down or up.
#[derive(Clone, Copy)]
enum Bound {
    Low,
    High,
}

/// A move must take a task from above the first bound to below the second.
#[derive(Clone, Copy)]
struct Bounds(Bound, Bound);

/// Moves that leave the spread as it is, or improve it.
const HARMLESS: Bounds = Bounds(Bound::Low, Bound::High);

/// Moves that improve the spread or the load, the most useful first.
const IMPROVING: [Bounds; 3] =
    [Bounds(Bound::High, Bound::Low), Bounds(Bound::Low, Bound::Low), Bounds(Bound::High, Bound::High)];

/// The number of tasks at both ends of a move, and the number of workers or zones.
#[derive(Clone, Copy)]
struct Counts {
    from: usize,
    to: usize,
    places: usize,
}

impl Bounds {
    fn allow(self, counts: Counts, tasks: usize) -> bool {
        let value = |bound| match bound {
            Bound::Low => tasks / counts.places,
            Bound::High => tasks.div_ceil(counts.places),
        };

        counts.from > value(self.0) && counts.to < value(self.1)
    }
}

#[derive(Clone, Copy)]
enum Wave {
    /// Spreads a connector over workers. Unless it is forced, it harms neither the zones nor the load.
    Workers { bounds: Bounds, is_forced: bool },
    /// Spreads a connector over zones. Unless it is forced, it does not harm the load.
    Zones { bounds: Bounds, is_forced: bool },
    /// Evens out the load, without harm to the spread.
    Load(Bounds),
    /// Takes tasks from any busier member. It is needed if pins or zones keep the busiest ones from giving up tasks.
    Rest,
}

fn waves() -> impl Iterator<Item = Wave> {
    let spreading = [false, true].into_iter().flat_map(|is_forced| {
        let workers = IMPROVING.map(|bounds| Wave::Workers { bounds, is_forced });
        let zones = IMPROVING.map(|bounds| Wave::Zones { bounds, is_forced });

        workers.into_iter().chain(zones)
    });

    spreading.chain(IMPROVING.map(Wave::Load)).chain([Wave::Rest])
}

impl TaskAssigner<'_> {
    pub(super) fn level(&mut self) {
        let mut waiting: Vec<usize> = (0..self.slots.len()).filter(|slot| self.slots[*slot].is_new).collect();

        for wave in waves() {
            if waiting.iter().all(|slot| self.slots[*slot].load >= self.load_limit(wave)) {
                continue;
            }

            // With many new members, it pays to rule out the tasks that not even an empty member could take.
            let candidates: Vec<usize> = (0..self.tasks.len()).filter(|task| self.allows(wave, *task, None)).collect();

            waiting.retain(|slot| !self.take_tasks(wave, &candidates, *slot));
        }
    }

    /// Returns the load up to which a member takes tasks in a wave.
    fn load_limit(&self, wave: Wave) -> usize {
        match wave {
            Wave::Workers { .. } | Wave::Zones { .. } => self.max_load,
            Wave::Load(Bounds(_, Bound::High)) => self.tasks.len().div_ceil(self.slots.len()),
            Wave::Load(Bounds(_, Bound::Low)) | Wave::Rest => self.mean,
        }
    }

    /// Makes the moves of one wave to one member, and returns whether there were any.
    fn take_tasks(&mut self, wave: Wave, candidates: &[usize], slot: usize) -> bool {
        let load_before = self.slots[slot].load;
        let load_limit = self.load_limit(wave);
        if load_before >= load_limit {
            return false;
        }

        // Tasks with another home go first, because they may have to move anyway. A member takes only a few of the
        // candidates, so a heap is faster than sorting them.
        let seed = self.slots[slot].seed;
        let rank = |task: usize| (!self.is_at_home(task), score(self.tasks[task].name, seed), Reverse(task));
        let mut ranked: BinaryHeap<_> = candidates.iter().copied().map(rank).collect();

        while self.slots[slot].load < load_limit
            && let Some((_, _, Reverse(task))) = ranked.pop()
        {
            if self.allows(wave, task, Some(slot)) {
                self.assign_to(task, slot, Step::Level);
            }
        }

        self.slots[slot].load > load_before
    }

    fn is_at_home(&self, task: usize) -> bool {
        let owner = self.placements[task].map(|placement| self.slots[placement.slot].seed);

        self.tasks[task].home_worker.is_none_or(|home| Some(home) == owner)
    }

    /// Returns whether a wave may move a task to a member. `None` stands for an empty member in a zone of its own.
    fn allows(&self, wave: Wave, task: usize, to: Option<usize>) -> bool {
        let movable = self.placements[task].filter(|it| it.step != Step::Pin && Some(it.slot) != to);
        let Some(from) = movable.map(|placement| placement.slot) else { return false };

        let spread = self.spread_of(task);
        if spread.tasks == 1 && matches!(wave, Wave::Workers { .. } | Wave::Zones { .. }) {
            return false;
        }

        let donor = &self.slots[from];
        let taker = to.map(|slot| &self.slots[slot]);

        let workers = Counts {
            from: spread.on_worker(from),
            to: to.map_or(0, |slot| spread.on_worker(slot)),
            places: self.slots.len(),
        };
        let zones = Counts {
            from: spread.in_zone(donor.zone),
            to: taker.map_or(0, |taker| spread.in_zone(taker.zone)),
            places: self.zone_count,
        };
        let loads = Counts { from: donor.load, to: taker.map_or(0, |taker| taker.load), places: self.slots.len() };

        let is_same_zone = taker.is_some_and(|taker| taker.zone == donor.zone);
        let keeps_workers = HARMLESS.allow(workers, spread.tasks);
        let keeps_zones = taker.is_none() || is_same_zone || HARMLESS.allow(zones, spread.tasks);
        let keeps_load = donor.load > self.mean;

        match wave {
            Wave::Workers { bounds, is_forced } => {
                bounds.allow(workers, spread.tasks) && (is_forced || keeps_zones && keeps_load)
            }
            Wave::Zones { bounds, is_forced } => {
                bounds.allow(zones, spread.tasks) && keeps_workers && (is_forced || keeps_load)
            }
            Wave::Load(bounds) => bounds.allow(loads, self.tasks.len()) && keeps_workers && keeps_zones,
            Wave::Rest => {
                loads.from > loads.to + 1 && workers.from > workers.to && (is_same_zone || zones.from > zones.to)
            }
        }
    }
}
