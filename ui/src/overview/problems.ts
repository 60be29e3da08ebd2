// Describes a problem, and chooses its one action.

import type { FailedRecord, LatestChange, Problem } from '../api/types';
import { formatAge, formatCount, listNames, plural } from '../format';
import { type ConnectorTab, href } from '../routes';
import type { Permissions } from '../session/grants';

/** Returns who made a change, for use in a sentence. */
export function authorOf({ user }: LatestChange): string {
  return user === 'anonymous' || user === 'outside' ? 'someone' : user;
}

export function describeRecord({ topic, partition, offset }: FailedRecord): string {
  return `offset ${offset} of ${topic}, partition ${partition}`;
}

/** Returns the affected connectors, the change that preceded the problem, and the next automatic restart. */
export function describeProblem(problem: Problem, nowMs: number): string {
  const { connectors, change, record, since_ms, next_restart_ms } = problem;
  const parts = [
    connectors.length > 3
      ? `${plural(connectors.length, 'connector')}: ${listNames(connectors)}`
      : listNames(connectors),
  ];
  if (record && connectors.length === 1) parts.push(`at ${describeRecord(record)}`);
  if (change && change.version > 1 && since_ms !== undefined) {
    const subject = connectors.length > 1 ? ` of ${change.connector}` : '';
    parts.push(
      `began ${formatAge(change.time_ms, since_ms)} after ${authorOf(change)} saved version ${change.version}${subject}`,
    );
  }
  if (next_restart_ms !== undefined) parts.push(`next automatic restart in ${formatAge(nowMs, next_restart_ms)}`);
  return parts.join(' · ');
}

/** Links to the affected connector, or to the table of all affected connectors. */
export function problemLink({ connectors, health }: Problem): string {
  const [first = ''] = connectors;
  if (connectors.length === 1) return href.connector(first);
  return href.overview({ problem: first, risk: health === 'at_risk' || undefined });
}

export interface ProblemAction {
  label: string;
  /** Where the action leads, unless it is a request. */
  href?: string;
  /** What to request for each affected connector. */
  request?: 'restartFailed' | 'resume';
  /** Whether it changes something, or leads to where the user does so. */
  isFix?: boolean;
}

type Can = Permissions['can'];

/** Returns the rollback to the latest version that ran, if there is one and the user may restore it. */
function rollbackFor({ change, connectors, rollback_version }: Problem, can: Can): ProblemAction | undefined {
  const name = change?.connector ?? connectors[0] ?? '';
  if (rollback_version === undefined || !can('edit', name)) return undefined;

  return {
    label: `Roll back to version ${rollback_version}…`,
    href: href.connector(name, 'history', { version: change?.version, rollback: rollback_version }),
    isFix: true,
  };
}

function restartLabel({ connectors, tasks }: Problem): string {
  if (tasks > 0) return tasks > 1 ? `Restart ${plural(tasks, 'failed task')}` : 'Restart task';
  return connectors.length > 1 ? `Restart ${plural(connectors.length, 'connector')}` : 'Restart connector';
}

/** Returns the action that can fix the problem, if the user's roles permit it. */
function fixFor(problem: Problem, can: Can): ProblemAction | undefined {
  const { action, connectors, setting } = problem;
  const isShared = connectors.length > 1;
  const canOperate = connectors.every((name) => can('operate', name));
  // Forms and dialogs are for one connector. Once that one is fixed, the problem offers the next.
  const editable = connectors.find((name) => can('edit', name));

  if (action === 'show_change') return rollbackFor(problem, can);
  if (action === 'restart_failed' && canOperate) return { label: restartLabel(problem), request: 'restartFailed' };
  if (action === 'resume' && canOperate) {
    return { label: `Resume ${isShared ? plural(connectors.length, 'connector') : 'connector'}`, request: 'resume' };
  }
  if (action === 'edit_config' && editable !== undefined) {
    const subject = isShared ? editable : (setting ?? 'the configuration');
    return { label: `Edit ${subject}`, href: href.edit(editable, { setting }) };
  }
  if (action === 'skip_record' && editable !== undefined) {
    const label = isShared ? `Skip the record of ${editable}…` : 'Skip the failed record…';
    return { label, href: href.connector(editable, 'overview', { skip: true }) };
  }
  if (action === 'copy_tables' && editable !== undefined) {
    const own = problem.tables ? plural(problem.tables.length, 'table') : 'all tables';
    const label = `Copy ${isShared ? `the tables of ${editable}` : own} again…`;
    return { label, href: href.connector(editable, 'overview', { copy: problem.tables ? 'marked' : 'all' }) };
  }
  return undefined;
}

/** Returns the view that says most about the problem. */
function viewFor(problem: Problem): ProblemAction {
  const { action, change, connectors } = problem;
  const tab = (name: ConnectorTab) => href.connector(connectors[0] ?? '', name);
  if (action === 'show_change' && change) {
    return {
      label: 'See what changed',
      href: href.connector(change.connector, 'history', { version: change.version }),
    };
  }
  if (action === 'show_workers') return { label: 'Show workers', href: href.workers() };
  if (action === 'show_logs') return { label: 'Show logs', href: tab('logs') };
  if (connectors.length > 1) return { label: `Show all ${formatCount(connectors.length)}`, href: problemLink(problem) };
  if (action === 'show_dead_letters') return { label: 'Show dead letters', href: tab('dead-letters') };
  return { label: 'Show connector', href: problemLink(problem) };
}

/** Returns the main action for a problem. */
export function actionFor(problem: Problem, can: Can): ProblemAction {
  const fix = fixFor(problem, can);
  return fix ? { ...fix, isFix: true } : viewFor(problem);
}

/** Returns what else could help, in addition to the main action. */
export function alternativesFor(problem: Problem, can: Can): ProblemAction[] {
  const { health, record, setting } = problem;
  const edit = (name: string) => fixFor({ ...problem, action: 'edit_config', setting: name }, can);
  const queue = health === 'dropping_records' ? edit('errors.deadletterqueue.topic.name') : undefined;
  const all = [
    rollbackFor(problem, can),
    record && fixFor({ ...problem, action: 'skip_record' }, can),
    setting === undefined ? undefined : edit(setting),
    queue && { ...queue, label: 'Add a dead letter queue' },
  ];
  const main = actionFor(problem, can);
  return all.flatMap((other) => (other && other.href !== main.href ? other : []));
}
