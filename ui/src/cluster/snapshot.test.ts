import assert from 'node:assert/strict';
import { test } from 'node:test';
import { ApiError } from '../api/client';
import type { ConnectorSummary, Overview } from '../api/types';
import { mergeRows, pollIntervalMs, writeObstacle } from './snapshot';

const row = (name: string, rate: number) => ({ name, rate }) as ConnectorSummary;
const response = (incremental: boolean, ...connectors: ConnectorSummary[]) => ({ incremental, connectors }) as Overview;

test('an incremental response replaces only its rows', () => {
  const known = [row('a', 1), row('b', 1)];
  assert.deepEqual(mergeRows(known, response(true, row('b', 2))), [row('a', 1), row('b', 2)]);
  assert.equal(mergeRows(known, response(true)), known);
  assert.deepEqual(mergeRows(known, response(false, row('b', 2))), [row('b', 2)]);
});

test('large clusters are polled less often', () => {
  assert.deepEqual([0, 400, 2000, 100_000].map(pollIntervalMs), [2000, 2000, 10_000, 30_000]);
});

test('writes are disabled without Kafka or without the worker', () => {
  assert.equal(writeObstacle(response(false), undefined), null);
  assert.match(writeObstacle({ ...response(false), kafka_outage: 'down' }, undefined) ?? '', /Kafka/);
  assert.match(writeObstacle(response(false), new ApiError(502, '')) ?? '', /worker/);
  assert.equal(writeObstacle(response(false), new ApiError(401, '')), null);
});
