import type { WorkerSummary } from '../api/types';

/** Compares the number of a worker's tasks with that of the busiest worker. */
export function LoadBar({ worker, workers }: { worker: WorkerSummary; workers: readonly WorkerSummary[] }) {
  const most = Math.max(1, ...workers.map(({ tasks }) => tasks));
  return (
    <span class="bar">
      <i style={{ width: `${(85 * worker.tasks) / most}%` }} />
    </span>
  );
}
