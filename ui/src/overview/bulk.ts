// Applies one request to many connectors.

import { api, errorMessage, path, type RequestOptions } from '../api/client';
import { listNames } from '../format';

/** Leaves some of the browser's six connections to the rest of the page. */
const CONCURRENCY = 4;

const restart = (onlyFailed: boolean) => (name: string, options: RequestOptions) =>
  api.post(path`connectors/${name}/restart`, { ...options, query: { includeTasks: true, onlyFailed } });

export const REQUESTS = {
  pause: (name: string, options: RequestOptions) => api.put(path`connectors/${name}/pause`, options),
  resume: (name: string, options: RequestOptions) => api.put(path`connectors/${name}/resume`, options),
  stop: (name: string, options: RequestOptions) => api.put(path`connectors/${name}/stop`, options),
  restart: restart(false),
  restartFailed: restart(true),
  // The response to a dry run contains the configuration.
  delete: (name: string, options: RequestOptions) =>
    api.delete(path`connectors/${name}`, { ...options, query: { ...options.query, secrets: 'hidden' } }),
};

/**
 * Calls `action` for each name, a few at a time, until `signal` is aborted. A failure does not stop the others. At the
 * end, it throws an error that lists the failures by cause.
 */
export async function forEachConnector(
  names: readonly string[],
  action: (name: string) => Promise<unknown>,
  signal?: AbortSignal,
): Promise<void> {
  const failures = new Map<string, string[]>();
  const queue = names.values();
  async function work() {
    for (const name of queue) {
      if (signal?.aborted) return;
      try {
        await action(name);
      } catch (error) {
        failures.set(errorMessage(error), [...(failures.get(errorMessage(error)) ?? []), name]);
      }
    }
  }
  await Promise.all(Array.from({ length: CONCURRENCY }, work));
  if (failures.size === 0) return;
  const causes = [...failures].slice(0, 5).map(([cause, failed]) => `Failed for ${listNames(failed)}: ${cause}`);
  if (failures.size > causes.length) causes.push(`There are ${failures.size - causes.length} more errors.`);
  throw new Error(causes.join('\n'));
}
