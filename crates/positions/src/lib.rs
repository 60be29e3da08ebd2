//! Applies each change event once.
