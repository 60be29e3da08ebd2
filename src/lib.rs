//! This crate provides connect-node as a library, for building a worker with your own connectors.
//!
//! [`Program`] is the complete worker program, and [`plugins`] defines the plugins that it runs. See
//! `examples/own-worker` in the repository for an example, and `docs/develop/library.md` for the parts of this crate
//! that are stable. Connectors themselves depend only on the `connect-api` crate.
//!
//! Modules hidden from this documentation are internal and are described in ARCHITECTURE.md. They are public only for
//! tests and may change without notice, except for the items listed in `docs/develop/library.md`.

// The internal modules use the glossary in `docs/start/concepts.md`, and these terms:
//
// * The control plane is the state machine that decides which worker runs each unit (see `connect_cluster`).
// * A runner is the loop that calls the plugin of one unit.
// * A run is one start of a unit under a claim.

mod allocator;
pub mod logging;
mod logins;
pub mod node;
mod open_files;
pub mod plugins;

#[doc(hidden)]
pub mod actors;
#[doc(hidden)]
pub mod cli;
#[doc(hidden)]
pub mod peers;
#[doc(hidden)]
pub mod rest;
#[doc(hidden)]
pub mod runtime;
#[doc(hidden)]
pub mod service;

pub use cli::program::Program;

/// The allocator that connect-node uses. A sink uses a third less CPU time with it than with glibc's allocator, so
/// custom programs should install it too: `#[global_allocator] static ALLOCATOR: Allocator = Allocator;`
#[doc(no_inline)]
pub use mimalloc::MiMalloc as Allocator;

#[doc(hidden)]
pub use connect_config as config;
