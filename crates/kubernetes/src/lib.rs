//! Reads Kubernetes secrets and config maps for config providers.
