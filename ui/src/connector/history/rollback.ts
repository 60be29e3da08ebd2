// Restores an earlier version of a connector, and optionally replays the dead letters afterwards.

import { api, path } from '../../api/client';
import type { Config, RollbackResponse, SettingChange } from '../../api/types';

export function planRollback(name: string, version: number, signal: AbortSignal): Promise<RollbackResponse> {
  return api.post(path`connectors/${name}/rollback`, { body: { version }, dryRun: true, signal });
}

/** Returns the changes of a plan. With a replay, the connector keeps its dead letter queue. */
export function plannedChanges({ changes, dead_letters: letters }: RollbackResponse, replay: boolean): SettingChange[] {
  const keepsQueue = replay && letters?.loses_queue;
  return keepsQueue ? changes.filter(({ name }) => !name.startsWith('errors.deadletterqueue.')) : changes;
}

/** Carries out exactly this plan. It fails with 412 if someone has changed or created the connector since. */
export function rollBack(
  plan: RollbackResponse,
  options: { secrets: Config; replay: boolean },
  note: string,
): Promise<RollbackResponse> {
  const precondition = plan.action === 'create' ? { ifNoneMatch: '*' } : { ifMatch: plan.replaced_etag };
  const body = { version: plan.restored_version, secrets: options.secrets, replay: options.replay || undefined };
  return api.post(path`connectors/${plan.name}/rollback`, { body, note, ...precondition });
}
