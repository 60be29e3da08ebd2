//! Detects failed workers. Workers *probe* each other with REST requests over persistent connections to check that they
//! are alive.

pub mod advertised;
pub mod connections;
pub mod gossip_tunnel;
pub mod identity;
pub mod observe;
pub mod probe;
pub mod promise;
pub mod reachability;
