//! The subcommands that operate a cluster over REST.
