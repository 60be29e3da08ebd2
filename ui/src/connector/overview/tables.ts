// Orders and describes the tables of a connector.

import type { LastVerification, TableView } from '../../api/types';
import type { Tone } from '../../components';
import { formatCount, UNKNOWN } from '../../format';

export function needsAttention({ state, problem, marks }: TableView): boolean {
  const hasProblem = problem !== null && state !== 'unsupported';

  return hasProblem || marks.length > 0 || state === 'waiting' || state === 'not_captured';
}

/** Returns the matching tables: first those that need attention, and then those that are being copied or cannot be. */
export function selectTables(tables: readonly TableView[], search: string): TableView[] {
  const text = search.trim().toLowerCase();
  const isSuspect = (table: TableView) => needsAttention(table) || table.verification?.outcome === 'differs';
  const rank = (table: TableView) => (isSuspect(table) ? 0 : ['copying', 'unsupported'].includes(table.state) ? 1 : 2);

  return tables.filter((table) => table.name.toLowerCase().includes(text)).sort((a, b) => rank(a) - rank(b));
}

export function toneOf(table: TableView): Tone {
  if (table.state === 'waiting') return 'bad';
  if (needsAttention(table)) return 'warn';
  if (table.state === 'copying') return 'accent';
  return table.state === 'streaming' ? 'ok' : 'muted';
}

/** Turns `not_captured` into `Not captured`. */
export function label(name: string): string {
  return name.charAt(0).toUpperCase() + name.slice(1).replaceAll('_', ' ');
}

export function progressText({ state, rows_done: done, rows_total: total }: TableView): string {
  if (done === null) return UNKNOWN;

  // The total is an estimate, so a finished copy may stay below it.
  const isUnfinished = total !== null && total > done && state !== 'streaming';
  return isUnfinished ? `${formatCount(done)} (${Math.floor((100 * done) / total)}%)` : formatCount(done);
}

export function verificationText(result: LastVerification): string {
  const kinds = (['missing', 'extra', 'changed', 'undecided'] as const).filter((kind) => result[kind] > 0);

  return kinds.map((kind) => `${formatCount(result[kind])} ${kind}`).join(', ') || label(result.outcome);
}
