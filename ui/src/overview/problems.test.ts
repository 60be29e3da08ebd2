import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { Problem, Role } from '../api/types';
import { permissionsOf } from '../session/grants';
import { actionFor, alternativesFor, describeProblem } from './problems';

const FAILED: Problem = { health: 'failed', cause: '', connectors: ['a', 'b'], tasks: 3, action: 'restart_failed' };
const CHANGE = { connector: 'b', version: 14, user: 'ci', time_ms: 1000 };

test('a problem names the preceding change and the next restart', () => {
  assert.equal(
    describeProblem({ ...FAILED, since_ms: 5000, change: CHANGE, next_restart_ms: 50_000 }, 10_000),
    'a and b · began 4 s after ci saved version 14 of b · next automatic restart in 40 s',
  );
  assert.equal(describeProblem({ ...FAILED, since_ms: 5000, change: { ...CHANGE, version: 1 } }, 0), 'a and b');
});

const canAs = (role: Role, pattern = '*') => permissionsOf([{ role, pattern, records: false }]).can;
const [VIEWER, OPERATOR, EDITOR] = [canAs('view'), canAs('operate'), canAs('edit')];
const ALONE = { ...FAILED, connectors: ['a'] };

test('only an operator is offered to restart or resume', () => {
  assert.deepEqual(actionFor(FAILED, OPERATOR), {
    label: 'Restart 3 failed tasks',
    request: 'restartFailed',
    isFix: true,
  });
  assert.deepEqual(actionFor(FAILED, VIEWER), { label: 'Show all 2', href: '#/?problem=a' });

  const paused: Problem = { ...FAILED, health: 'at_risk', action: 'resume' };
  assert.equal(actionFor(paused, OPERATOR).request, 'resume');
  assert.deepEqual(actionFor(paused, canAs('operate', 'a')), { label: 'Show all 2', href: '#/?problem=a&risk=true' });
});

test('an editor is led to the setting or the record at fault', () => {
  const password: Problem = { ...ALONE, action: 'edit_config', setting: 'db.password' };
  const record: Problem = { ...ALONE, action: 'skip_record', record: { topic: 't', partition: 1, offset: 7 } };
  assert.deepEqual(actionFor(password, EDITOR), {
    label: 'Edit db.password',
    href: '#/connectors/a/edit?setting=db.password',
    isFix: true,
  });
  assert.equal(actionFor({ ...password, connectors: ['a', 'b'] }, canAs('edit', 'b')).label, 'Edit b');
  assert.equal(actionFor(record, EDITOR).href, '#/connectors/a?skip=true');
  assert.equal(describeProblem(record, 0), 'a · at offset 7 of t, partition 1');
  for (const problem of [password, record]) assert.equal(actionFor(problem, OPERATOR).label, 'Show connector');
});

test('an editor is offered to copy the marked tables, or all', () => {
  const lost: Problem = { ...ALONE, action: 'copy_tables' };
  assert.equal(actionFor(lost, EDITOR).href, '#/connectors/a?copy=all');
  assert.equal(actionFor({ ...lost, tables: ['t'] }, EDITOR).label, 'Copy 1 table again…');
  assert.equal(actionFor(lost, OPERATOR).label, 'Show connector');
});

test('a rollback is offered only to a version that ran', () => {
  const changed: Problem = { ...FAILED, action: 'show_change', change: CHANGE };
  const history = '#/connectors/b/history?version=14';
  assert.deepEqual(actionFor(changed, EDITOR), { label: 'See what changed', href: history });
  assert.equal(actionFor({ ...changed, rollback_version: 11 }, OPERATOR).href, history);
  assert.deepEqual(actionFor({ ...changed, rollback_version: 11 }, EDITOR), {
    label: 'Roll back to version 11…',
    href: `${history}&rollback=11`,
    isFix: true,
  });
});

test('a suspected change does not hide the other fixes', () => {
  const labels = (problem: Problem, can = EDITOR) => alternativesFor(problem, can).map(({ label }) => label);
  const record = { topic: 't', partition: 0, offset: 1 };
  const changed: Problem = { ...ALONE, action: 'show_change', rollback_version: 1, record, setting: 'spec' };
  assert.deepEqual(labels(changed), ['Skip the failed record…', 'Edit spec']);
  assert.deepEqual(labels(changed, OPERATOR), []);
  assert.deepEqual(labels({ ...ALONE, health: 'dropping_records' }), ['Add a dead letter queue']);
});
