//! Names the safety rules, so that the simulation can show that each of them is needed.

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Rule {
    CompareToken,
    CheckWhileIdle,
    MarkAfterReset,
    MarkAfterReusedOffset,
    MarkAfterSequenceGap,
    MarkAfterFork,
    MarkAfterSecondSnapshot,
    MarkAfterLostTable,
    SkipResentChanges,
    SkipSeenSequences,
    SkipEarlierRuns,
    StoreUnwritten,
    SpareSharedTables,
}

#[cfg(test)]
thread_local! {
    pub(crate) static REMOVED: std::cell::Cell<Option<Rule>> = const { std::cell::Cell::new(None) };
}

impl Rule {
    #[cfg(test)]
    pub fn applies(self) -> bool {
        REMOVED.get() != Some(self)
    }

    #[cfg(not(test))]
    pub fn applies(self) -> bool {
        true
    }
}
