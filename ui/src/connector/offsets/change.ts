// Changes a connector's offsets in the same way as the `offsets` command. They can only be changed while the connector
// is stopped, so a change stops it, makes a savepoint, changes the offsets and restores the former state.

import { ApiError, api, errorMessage, path, request } from '../../api/client';
import { parseOffsetsBody } from '../../api/json';
import type {
  ConnectorOffset,
  ConnectorOffsets,
  ConnectorStatus,
  OffsetChange,
  OffsetsPreview,
  PartitionPreview,
  SavepointList,
} from '../../api/types';
import { serverNow } from '../../cluster/cluster';
import { waitUntil } from '../wait';
import { advanceSearch, type BadRecord, offsetsAfter, type Search, startSearch } from './bad-records';
import { formerState, planSavepoint, type TargetState } from './positions';

const STOP_TIMEOUT_MS = 60_000;
const RETRY_TIMEOUT_MS = 30_000;

/** A little longer than a task writes single records. */
const ISOLATION_TIMEOUT_MS = 75_000;

/** Where the offsets should go. */
export type Target =
  | { kind: 'position'; at: 'earliest' | 'latest' | number }
  | { kind: 'offsets'; offsets: OffsetChange[] }
  | { kind: 'reset' }
  | { kind: 'savepoint'; name: string }
  | { kind: 'skip'; records: BadRecord[] };

interface Change {
  method: 'PATCH' | 'DELETE' | 'POST';
  url: string;
  body?: { offsets: OffsetChange[] };
}

export async function fetchOffsets(name: string, signal?: AbortSignal): Promise<ConnectorOffset[]> {
  return (await api.get<ConnectorOffsets>(path`connectors/${name}/offsets`, { signal, parse: parseOffsetsBody }))
    .offsets;
}

/** Returns the offsets of a position in a sink's topics. */
export async function lookUp(name: string, at: string | number, signal?: AbortSignal): Promise<ConnectorOffset[]> {
  const options = { query: { at }, signal, parse: parseOffsetsBody<ConnectorOffsets> };
  return (await api.get(path`connectors/${name}/offsets/lookup`, options)).offsets;
}

const fetchStatus = (name: string, signal?: AbortSignal) =>
  api.get<ConnectorStatus>(path`connectors/${name}/status`, { signal });

/** Returns the request that reaches the target from the present offsets and topics. */
async function resolve(name: string, target: Target, signal?: AbortSignal): Promise<Change> {
  const url = path`connectors/${name}/offsets`;
  switch (target.kind) {
    case 'reset':
      return { method: 'DELETE', url };
    case 'savepoint':
      return { method: 'POST', url: path`connectors/${name}/savepoints/${target.name}/restore` };
    case 'offsets':
      return { method: 'PATCH', url, body: { offsets: target.offsets } };
    case 'skip':
      return {
        method: 'PATCH',
        url,
        body: { offsets: offsetsAfter(target.records, await fetchOffsets(name, signal)) },
      };
    case 'position': {
      const offsets = await lookUp(name, target.at, signal);
      if (offsets.length === 0) throw new Error(`None of the topics of ${name} exists.`);
      return { method: 'PATCH', url, body: { offsets } };
    }
  }
}

export async function previewChange(name: string, target: Target, signal: AbortSignal): Promise<PartitionPreview[]> {
  const { method, url, body } = await resolve(name, target, signal);
  return (await request<OffsetsPreview>(method, url, { body, signal, dryRun: true, parse: parseOffsetsBody })).body
    .offsets;
}

/** Repeats a request while it fails temporarily. It must do no harm if it takes effect twice. */
async function sendPatiently(send: () => Promise<unknown>): Promise<void> {
  await waitUntil(() => send().then(() => true), RETRY_TIMEOUT_MS);
}

const setState = (name: string, state: TargetState) => sendPatiently(() => api.put(path`connectors/${name}/${state}`));

async function stop(name: string): Promise<void> {
  await setState(name, 'stop');
  const hasStopped = async () => {
    const { connector, tasks } = await fetchStatus(name);
    return tasks.length === 0 && ['STOPPED', 'FAILED'].includes(connector.state);
  };
  if (!(await waitUntil(hasStopped, STOP_TIMEOUT_MS)))
    throw new Error(`${name} did not stop within ${STOP_TIMEOUT_MS / 1000} s`);
}

async function makeSavepoint(name: string, target: Target): Promise<string> {
  const url = path`connectors/${name}/savepoints`;
  const { savepoints } = await api.get<SavepointList>(url);
  const plan = planSavepoint(savepoints, serverNow(), target.kind === 'savepoint' ? target.name : undefined);
  for (const obsolete of plan.obsolete) await api.delete(path`connectors/${name}/savepoints/${obsolete}`);
  await api.post(url, { body: { name: plan.name } });
  return plan.name;
}

/**
 * Moves the offsets, and returns the savepoint that undoes the change. Its errors say what state it has left. `signal`
 * cancels it until the request that changes the offsets is sent.
 */
export async function changeOffsets(
  name: string,
  target: Target,
  note: string,
  onStep: (step: string) => void,
  signal: AbortSignal,
): Promise<string> {
  const beginStep = (step: string) => {
    if (signal.aborted) throw new Error('The change was cancelled');
    onStep(step);
  };
  const former = formerState(await fetchStatus(name));
  const restoreState = async () => former === 'stop' || setState(name, former);
  let savepoint: string | undefined;
  let mayHaveChanged = false;
  try {
    // Tasks commit their last offsets when they stop, so the target is resolved only after that.
    onStep('Stopping the connector');
    await stop(name);
    const { method, url, body } = await resolve(name, target);
    beginStep('Making a savepoint');
    savepoint = await makeSavepoint(name, target);
    beginStep('Changing the offsets');
    await sendPatiently(() =>
      request(method, url, { body, note }).catch((error) => {
        // After any other error, a sink's offsets may have changed in part.
        mayHaveChanged ||= !(error instanceof ApiError && error.status >= 400 && error.status <= 404);
        throw error;
      }),
    );
  } catch (error) {
    const cause = errorMessage(error).replace(/\.$/, '');
    if (mayHaveChanged) {
      throw new Error(
        `${cause}. Some offsets may have changed, so the connector stays stopped. Try again or restore the savepoint ${savepoint}, and then resume it.`,
      );
    }
    const state = await restoreState().then(
      () => '',
      () => ', and the connector may still be stopped',
    );
    throw new Error(`${cause}. The offsets were not changed${state}.`);
  }
  onStep('Restoring the former state');
  await restoreState().catch((error) => {
    throw new Error(`The offsets were changed, but the connector is still stopped: ${errorMessage(error)}`);
  });
  return savepoint;
}

/** Restarts the failed tasks to write the records before the bad ones, and returns what they found. */
export async function findBadRecords(name: string, signal: AbortSignal): Promise<Search> {
  let search = startSearch(await fetchStatus(name, signal));
  if (search.waiting.size === 0) throw new Error('No task has failed, so there is nothing to skip.');
  await api.post(path`connectors/${name}/isolate-failure`);
  await waitUntil(async () => {
    search = advanceSearch(search, await fetchStatus(name, signal));
    return search.waiting.size === 0;
  }, ISOLATION_TIMEOUT_MS);
  return {
    ...search,
    remarks: [...search.remarks, ...[...search.waiting.keys()].map((task) => `Task ${task} has not failed again.`)],
  };
}
