// Finds the records that made a sink's tasks fail.
//
// A task fails with a whole batch, so skipping the record that an error names would also skip the good records before
// it. The worker therefore restarts the task to write one record at a time. The task then fails again, with everything
// before the bad record committed, and its health names that record.

import { type JsonLiteral, parseJson } from '../../api/json';
import type { MoveOffsetsRequest, UnitHealth } from '../../api/types';

/** The part of a `ConnectorHealth` that names bad records. Its offsets keep every digit. */
export interface TaskFailures {
  tasks: (Pick<UnitHealth, 'state' | 'reason' | 'trace'> & { task: number; failure?: ExactFailure })[];
}

interface ExactFailure {
  phase?: string;
  record?: { topic: string; partition: number; offset: JsonLiteral };
  isolating: boolean;
  position?: JsonLiteral;
}

export interface BadRecord {
  topic: string;
  partition: number;
  offset: bigint;
  /** The offset after the record before it. It is lower than `offset` if the offsets in between hold no records. */
  position: bigint;
  /** Where the task failed, such as `convert` or `put`. */
  phase: string;
  error: string;
}

type Task = TaskFailures['tasks'][number];

function badRecord({ failure, reason }: Task): BadRecord | undefined {
  if (!failure?.record || !failure.position) return undefined;

  return {
    ...failure.record,
    offset: BigInt(failure.record.offset.text),
    position: BigInt(failure.position.text),
    phase: failure.phase ?? '',
    error: reason ?? '',
  };
}

export interface Search {
  /** The tasks that have not failed again, with their former traces until they are seen to restart. */
  waiting: Map<number, string | null>;
  records: BadRecord[];
  /** Why other tasks have no record to skip. */
  remarks: string[];
}

function failedTasks(health: TaskFailures): Task[] {
  return health.tasks.filter((task) => task.state === 'FAILED');
}

export function startSearch(health: TaskFailures): Search {
  const waiting = new Map(failedTasks(health).map(({ task, trace = '' }) => [task, trace]));

  return { waiting, records: [], remarks: [] };
}

/** Updates a search with a newer health. */
export function advanceSearch(search: Search, health: TaskFailures): Search {
  const failures = new Map(failedTasks(health).map((failed) => [failed.task, failed]));
  const next: Search = { waiting: new Map(), records: [...search.records], remarks: [...search.remarks] };

  for (const [task, formerTrace] of search.waiting) {
    const failed = failures.get(task);
    const record = failed && badRecord(failed);
    const trace = failed?.trace ?? '';

    if (!failed) next.waiting.set(task, null);
    // The restart may be over before the first poll. A record from an earlier search is still the bad one.
    else if (record) next.records.push(record);
    else if (trace === formerTrace && !failed.failure?.isolating) next.waiting.set(task, formerTrace);
    else next.remarks.push(`Task ${task} ${trace.split('\n')[0]}`);
  }

  return next;
}

/** Returns the request to skip the records. The worker rejects it if other records would be lost. */
export function skipRequest(records: BadRecord[]): MoveOffsetsRequest {
  const skip = records.map(({ topic, partition, offset, position, phase }) => ({
    topic,
    partition,
    offset: parseJson(String(offset)),
    position: parseJson(String(position)),
    phase,
  }));
  return { skip };
}
