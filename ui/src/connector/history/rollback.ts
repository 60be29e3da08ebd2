// Restores an earlier version of a connector, and optionally replays the dead letters afterwards.

import { api, errorMessage, path } from '../../api/client';
import type { Config, ConnectorHealth, RollbackResponse } from '../../api/types';
import { waitUntil } from '../wait';

const RESTART_TIMEOUT_MS = 60_000;

export function planRollback(name: string, version: number, signal: AbortSignal): Promise<RollbackResponse> {
  return api.post(path`connectors/${name}/rollback`, { body: { version }, dryRun: true, signal });
}

/** Carries out exactly this plan. It fails with 412 if someone has changed or created the connector since. */
export function rollBack(plan: RollbackResponse, secrets: Config, note: string): Promise<RollbackResponse> {
  const precondition = plan.action === 'create' ? { ifNoneMatch: '*' } : { ifMatch: plan.replaced_etag };
  const body = { version: plan.restored_version, secrets };
  return api.post(path`connectors/${plan.name}/rollback`, { body, note, ...precondition });
}

/** Returns whether the task that runs replays has started since `version` was saved. */
export function runsVersion({ summary: { changed }, tasks: [task] }: ConnectorHealth, version: number): boolean {
  return changed?.version === version && task?.state === 'RUNNING' && (task.state_since_ms ?? 0) >= changed.time_ms;
}

/** Starts a replay once the restored version runs. An earlier replay would only reject the records again. */
export async function replayAfter({ name, version }: RollbackResponse): Promise<void> {
  try {
    const hasRestarted = async () => runsVersion(await api.get(path`connectors/${name}/health`), version);
    if (!(await waitUntil(hasRestarted, RESTART_TIMEOUT_MS))) throw new Error('task 0 is not running the new version.');
    await api.post(path`connectors/${name}/dead-letters/replay`);
  } catch (error) {
    throw new Error(`${name} was rolled back, but the replay did not start: ${errorMessage(error)}`);
  }
}
