//! Derives the health of connectors, and groups their problems by cause. This crate performs no I/O.
