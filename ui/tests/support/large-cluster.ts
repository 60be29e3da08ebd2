// The cluster that the test and the benchmark of a large overview share.
import { setTimeout as sleep } from 'node:timers/promises';
import type { Overview } from '../../src/api/types';
import type { Cluster, ClusterOptions } from './cluster';
import { templateSource } from './connectors';
import { waitFor } from './wait';

export const CONNECTORS = 2000;
export const OPTIONS: ClusterOptions = { settings: { 'offset.flush.interval.ms': '60000' } };
/** A multiple of the overview's polling intervals at this size. */
export const WINDOW_MS = 60_000;

export const nameOf = (index: number) => `source-${String(index).padStart(4, '0')}`;

/** Each source writes one record and then idles. */
export async function createConnectors({ api }: Cluster): Promise<void> {
  const queue = Array.from({ length: CONNECTORS }, (_, index) => nameOf(index)).values();
  const create = async () => {
    for (const name of queue) await api.put(name, { ...templateSource('large', 'users'), count: '1' });
  };
  await Promise.all(Array.from({ length: 16 }, create));
  const allHealthy = async () => {
    await sleep(5000);
    return (await api.get<Overview>('/overview?connectors=false')).counts.healthy === CONNECTORS;
  };
  await waitFor('all connectors to run', allHealthy, 600_000);
}
