// Combines successive responses of GET /overview, and derives the state of the cluster from them.

import type { ApiError } from '../api/client';
import type { ConnectorSummary, Overview } from '../api/types';

const POLL_MIN_MS = 2000;
const POLL_MAX_MS = 30_000;
const POLL_MS_PER_CONNECTOR = 5;

/** Returns all rows after a response. The array stays the same object if no row has changed. */
export function mergeRows(known: ConnectorSummary[] | undefined, response: Overview): ConnectorSummary[] {
  if (!response.incremental || !known) return response.connectors;
  if (response.connectors.length === 0) return known;
  const changed = new Map(response.connectors.map((row) => [row.name, row]));
  return known.map((row) => changed.get(row.name) ?? row);
}

/** The work for one overview grows with the number of connectors, so large clusters are asked less often. */
export function pollIntervalMs(connectors: number): number {
  return Math.min(Math.max(connectors * POLL_MS_PER_CONNECTOR, POLL_MIN_MS), POLL_MAX_MS);
}

/** Returns why writes would fail, or null. */
export function writeObstacle(overview: Overview | undefined, error: ApiError | undefined): string | null {
  if (error && (error.status === 0 || error.status > 500)) return 'Changes are disabled until the worker responds.';
  return overview?.kafka_outage ? 'Changes are disabled until Kafka is reachable.' : null;
}
