import assert from 'node:assert/strict';
import { test } from 'node:test';
import { setImmediate as settle } from 'node:timers/promises';
import { forEachConnector } from './bulk';

const NAMES = [...'abcdefghij'];

test('a failure is reported and does not stop the other connectors', async () => {
  const done: string[] = [];
  const action = async (name: string) => {
    await settle();
    if ('bc'.includes(name)) throw new Error('not found');
    done.push(name);
  };
  await assert.rejects(forEachConnector(NAMES, action), { message: 'Failed for b and c: not found' });
  assert.equal(done.join(''), 'adefghij');
});

test('cancelling lets only the requests that have started finish', async () => {
  const controller = new AbortController();
  const started: string[] = [];
  const all = forEachConnector(NAMES, (name) => settle(started.push(name)), controller.signal);
  controller.abort();
  await all;
  assert.equal(started.join(''), 'abcd');
});
