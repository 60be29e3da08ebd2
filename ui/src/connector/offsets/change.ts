// Reads and moves a connector's offsets. The worker carries out a move by itself: it stops the connector, makes a
// savepoint, changes the offsets and restores the former state, even if the page is closed meanwhile.

import { ApiError, api, path } from '../../api/client';
import { parseFailuresBody, parseOffsetsBody } from '../../api/json';
import type { ConnectorOffset, ConnectorOffsets, MoveOffsetsRequest, MoveOffsetsResponse } from '../../api/types';
import { waitUntil } from '../wait';
import { advanceSearch, type Search, startSearch, type TaskFailures } from './bad-records';

/** A little longer than a task writes single records. */
const ISOLATION_TIMEOUT_MS = 75_000;

/** Where the offsets should go. */
export type Target = MoveOffsetsRequest;

export async function fetchOffsets(name: string, signal?: AbortSignal): Promise<ConnectorOffset[]> {
  return (await api.get<ConnectorOffsets>(path`connectors/${name}/offsets`, { signal, parse: parseOffsetsBody }))
    .offsets;
}

/** Returns the offsets of a position in a sink's topics. */
export async function lookUp(name: string, at: string | number, signal?: AbortSignal): Promise<ConnectorOffset[]> {
  const options = { query: { at }, signal, parse: parseOffsetsBody<ConnectorOffsets> };
  return (await api.get(path`connectors/${name}/offsets/lookup`, options)).offsets;
}

const fetchFailures = (name: string, signal?: AbortSignal) =>
  api.get<TaskFailures>(path`connectors/${name}/health`, { signal, parse: parseFailuresBody });

export function previewChange(name: string, target: Target, signal: AbortSignal): Promise<MoveOffsetsResponse> {
  return api.post(path`connectors/${name}/offsets/move`, {
    body: target,
    signal,
    dryRun: true,
    parse: parseOffsetsBody<MoveOffsetsResponse>,
  });
}

/** Moves the offsets. The worker's errors say what state it has left. */
export async function changeOffsets(name: string, target: Target, note: string): Promise<MoveOffsetsResponse> {
  const options = { body: target, note, parse: parseOffsetsBody<MoveOffsetsResponse> };
  try {
    return await api.post(path`connectors/${name}/offsets/move`, options);
  } catch (error) {
    if (!(error instanceof ApiError) || ![0, 502, 504].includes(error.status)) throw error;
    throw new Error(`${error.message} The change may still complete, so check the history before you repeat it.`);
  }
}

/** Restarts the failed tasks to write the records before the bad ones, and returns what they found. */
export async function findBadRecords(name: string, signal: AbortSignal): Promise<Search> {
  let search = startSearch(await fetchFailures(name, signal));
  if (search.waiting.size === 0) throw new Error('No task has failed, so there is nothing to skip.');
  await api.post(path`connectors/${name}/isolate-failure`);
  await waitUntil(async () => {
    search = advanceSearch(search, await fetchFailures(name, signal));
    return search.waiting.size === 0;
  }, ISOLATION_TIMEOUT_MS);
  return {
    ...search,
    remarks: [...search.remarks, ...[...search.waiting.keys()].map((task) => `Task ${task} has not failed again.`)],
  };
}
