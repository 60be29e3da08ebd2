import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { Problem } from '../api/types';
import { actionFor, describeProblem } from './problems';

const FAILED: Problem = { health: 'failed', cause: '', connectors: ['a', 'b'], tasks: 3, action: 'restart_failed' };
const CHANGE = { connector: 'b', version: 14, user: 'ci', time_ms: 1000 };

test('a problem names the preceding change and the next restart', () => {
  assert.equal(
    describeProblem({ ...FAILED, since_ms: 5000, change: CHANGE, next_restart_ms: 50_000 }, 10_000),
    'a and b · began 4 s after ci saved version 14 of b · next automatic restart in 40 s',
  );
  assert.equal(describeProblem({ ...FAILED, since_ms: 5000, change: { ...CHANGE, version: 1 } }, 0), 'a and b');
});

test('only an operator is offered a restart', () => {
  assert.deepEqual(actionFor(FAILED, true), { label: 'Restart 3 failed tasks' });
  assert.deepEqual(actionFor(FAILED, false), { label: 'Show all 2', href: '#/?problem=a' });
});

test('a change is opened in the history of the connector that it belongs to', () => {
  assert.equal(
    actionFor({ ...FAILED, action: 'show_change', change: CHANGE }, true).href,
    '#/connectors/b/history?version=14',
  );
});
