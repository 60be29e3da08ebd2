// Polls the cluster's overview once for the whole page.

import { useLayoutEffect } from 'preact/hooks';
import { type ApiError, api } from '../api/client';
import { type Poller, startPolling } from '../api/poller';
import type { ConnectorSummary, Overview } from '../api/types';
import { createStore, useStore } from '../store';
import { mergeRows, pollIntervalMs, writeObstacle } from './snapshot';

/** An action takes a moment to show in the statuses, so polling is fast for this long after `reload`. */
const FOLLOW_UP_MS = 6000;

interface ClusterState {
  overview?: Overview;
  /** All rows, sorted by name. They are kept up to date only while a view asks for them. */
  connectors?: ConnectorSummary[];
  /** The cursor that belongs to `connectors`. */
  cursor?: string;
  /** Set if the latest request failed. */
  error?: ApiError;
}

const state = createStore<ClusterState>({});
let poller: Poller | undefined;
let reloadedAt = Number.NEGATIVE_INFINITY;
let clockOffsetMs = 0;

/** Returns the time by the worker's clock, so that ages are right even if the browser's clock is wrong. */
export function serverNow(): number {
  return Date.now() + clockOffsetMs;
}

function reload(): void {
  reloadedAt = performance.now();
  poller?.reload();
}

export function useCluster() {
  const { overview, connectors, error } = useStore(state);
  return { overview, connectors, error, writesDisabled: writeObstacle(overview, error), reload };
}

async function load(signal: AbortSignal, withRows: boolean): Promise<ClusterState> {
  const { connectors, cursor } = state.get();
  const query = withRows ? { since: cursor } : { connectors: false };
  const overview = await api.get<Overview>('overview', { query, signal, timeoutMs: 15_000 });
  clockOffsetMs = overview.time_ms - Date.now();
  return withRows
    ? { overview, connectors: mergeRows(connectors, overview), cursor: overview.cursor }
    : { overview, connectors, cursor };
}

/** Keeps `useCluster` up to date while the calling component is mounted. */
export function useClusterPolling(withRows: boolean): void {
  useLayoutEffect(() => {
    poller = startPolling<ClusterState>({
      load: (signal) => load(signal, withRows),
      pauseMs: (data) =>
        performance.now() - reloadedAt < FOLLOW_UP_MS ? 1500 : pollIntervalMs(data?.overview?.counts.total ?? 0),
      onResult: (data, error) => state.set(error ? { ...state.get(), error } : { ...data }),
    });
    return poller.stop;
  }, [withRows]);
  // The next user may not be allowed to see the same connectors.
  useLayoutEffect(() => () => state.set({}), []);
}
