// Describes a problem, and chooses its one action.

import type { LatestChange, Problem } from '../api/types';
import { formatAge, formatCount, listNames, plural } from '../format';
import { type ConnectorTab, href } from '../routes';

/** Returns who made a change, for use in a sentence. */
export function authorOf({ user }: LatestChange): string {
  return user === 'anonymous' || user === 'outside' ? 'someone' : user;
}

/** Returns the affected connectors, the change that preceded the problem, and the next automatic restart. */
export function describeProblem({ connectors, change, since_ms, next_restart_ms }: Problem, nowMs: number): string {
  const parts = [
    connectors.length > 3
      ? `${plural(connectors.length, 'connector')}: ${listNames(connectors)}`
      : listNames(connectors),
  ];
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
export function problemLink({ connectors }: Problem): string {
  const [first = ''] = connectors;
  return connectors.length > 1 ? href.overview({ problem: first }) : href.connector(first);
}

/** An action without `href` restarts the failed tasks. */
export function actionFor(problem: Problem, canRestart: boolean): { label: string; href?: string } {
  const { action, change, connectors, tasks } = problem;
  const tab = (name: ConnectorTab) => href.connector(connectors[0] ?? '', name);
  if (action === 'show_change' && change) {
    return {
      label: 'See what changed',
      href: href.connector(change.connector, 'history', { version: change.version }),
    };
  }
  if (action === 'restart_failed' && canRestart) {
    if (tasks === 0)
      return {
        label: connectors.length > 1 ? `Restart ${plural(connectors.length, 'connector')}` : 'Restart connector',
      };
    return { label: tasks > 1 ? `Restart ${plural(tasks, 'failed task')}` : 'Restart task' };
  }
  if (action === 'show_workers') return { label: 'Show workers', href: href.workers() };
  if (action === 'show_logs') return { label: 'Show logs', href: tab('logs') };
  if (connectors.length > 1) return { label: `Show all ${formatCount(connectors.length)}`, href: problemLink(problem) };
  if (action === 'show_dead_letters') return { label: 'Show dead letters', href: tab('dead-letters') };
  return { label: 'Show connector', href: problemLink(problem) };
}
