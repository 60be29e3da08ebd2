// Describes the health, the age and the verification of a copy.

import type { CopyAge, CopyState, CopySummary, DifferingRow, Health, Verification, VerifiedTable } from '../api/types';
import { HEALTH, type Tone } from '../components/Tag';
import { formatCount, formatDuration, plural } from '../format';

/** From the worst to the best */
const HEALTH_ORDER = Object.keys(HEALTH) as Health[];

export function worseHealth(a: Health = 'unknown', b: Health = 'unknown'): Health {
  return HEALTH_ORDER.indexOf(a) < HEALTH_ORDER.indexOf(b) ? a : b;
}

const STATES: Record<CopyState, string> = {
  caught_up: 'Caught up',
  behind: 'Behind',
  copying: 'Copying existing rows',
  needs_copy: 'A table must be copied again',
  waiting: 'A table cannot be written',
  not_running: 'Not running',
  unknown: 'Not known yet',
};

const CAUGHT_UP_AGE_MS = 5000;

export function describeAge(age: CopyAge | undefined): { figure: string; state: string } {
  const figure = formatDuration(age?.age_ms);
  if (age && !age.has_positions) return { figure, state: 'Not measured for this source' };

  const isBuffering = age?.state === 'caught_up' && (age.age_ms ?? 0) > CAUGHT_UP_AGE_MS;
  if (isBuffering) return { figure, state: `Commits every ${formatDuration(age.commit_interval_ms)}` };

  return { figure, state: STATES[age?.state ?? 'unknown'] ?? STATES.unknown };
}

export function tablesWith({ tables }: Verification, outcome: VerifiedTable['outcome']): VerifiedTable[] {
  return tables.filter((table) => table.outcome === outcome);
}

/** A verification can cover only some tables, so the verdict counts them and says nothing about the whole copy. */
export function verdictOf(verification: Verification): { tone: Tone; title: string } {
  const { state, equal, tables } = verification;
  if (state === 'running') return { tone: 'accent', title: 'Comparing the tables' };
  if (state === 'failed') return { tone: 'bad', title: 'The verification has failed' };
  if (state === 'cancelled') return { tone: 'muted', title: 'The verification was cancelled' };
  if (tables.length === 0) return { tone: 'muted', title: 'No table was compared' };

  const count = (outcome: VerifiedTable['outcome'], one: string, many: string) => {
    const { length } = tablesWith(verification, outcome);
    return length > 0 ? [plural(length, `table ${one}`, `tables ${many}`)] : [];
  };
  const parts = [
    ...count('differs', 'differs', 'differ'),
    ...count('skipped', 'cannot be compared', 'cannot be compared'),
    ...count('equal', 'is equal', 'are equal'),
  ];

  return { tone: equal ? 'ok' : 'warn', title: parts.join(', ') };
}

function describeRow({ difference, key }: DifferingRow): string {
  const cells = Object.entries(key).map(([column, value]) => `${column}=${value ?? 'NULL'}`);

  return `${cells.join(', ')} (${difference})`;
}

/** Returns nothing for a table that was compared completely and is equal. */
export function describeTable(table: VerifiedTable): string[] {
  const { reason, partial, busy, examples, changed_columns: changed, ignored_columns: ignored } = table;
  const mismatched = table.mismatched_columns ?? [];
  const kinds = (['missing', 'extra', 'changed'] as const).filter((kind) => table[kind] > 0);
  const counts = kinds.map((kind) => `${formatCount(table[kind])} ${kind}`).join(', ');

  const lines = [
    counts && `Rows: ${partial ? 'at least ' : ''}${counts}`,
    reason && `Reason: ${reason}`,
    changed.length > 0 && `Columns that differ: ${changed.join(', ')}`,
    mismatched.length > 0 && `Columns that are missing or have another type: ${mismatched.join(', ')}`,
    examples.length > 0 && `For example: ${examples.map(describeRow).join('; ')}`,
    ignored.length > 0 && `Columns not compared: ${ignored.join(', ')}`,
    busy > 0 && `${plural(busy, 'row')} kept changing, so only the constant columns were compared`,
  ];
  return lines.flatMap((line) => line || []);
}

export function describeTopics({ has_private_topics }: CopySummary): string {
  return has_private_topics ? 'Private topics' : 'Change events';
}
