import assert from 'node:assert/strict';
import { test } from 'node:test';
import { parseFailuresBody, parseJson, stringifyJson } from '../../api/json';
import { advanceSearch, skipRequest, startSearch, type TaskFailures } from './bad-records';
import { offsetRows, offsetText, parseOffset } from './positions';

const RECORD = '"record":{"topic":"a-b","partition":3,"offset":9007199254740993}';
const FAILED = `{"phase":"convert","isolating":false,${RECORD}}`;
const FOUND = `{"phase":"convert","isolating":true,${RECORD},"position":9007199254740992}`;

function at(partition: number, offset: bigint) {
  return {
    partition: parseJson(`{"kafka_topic":"a-b","kafka_partition":${partition}}`),
    offset: parseJson(`{"kafka_offset":${offset}}`),
  };
}

/** A task is given by its failure, or by `null` if it runs. */
function health(...failures: (string | null)[]): TaskFailures {
  const tasks = failures.map((failure, id) =>
    failure
      ? `{"task":${id},"state":"FAILED","trace":"broke","failure":${failure}}`
      : `{"task":${id},"state":"RUNNING"}`,
  );

  return parseFailuresBody(`{"tasks":[${tasks}]}`);
}

test('rows are exact, in numeric order, and include partitions without an offset', () => {
  const rows = offsetRows([at(10, 2n ** 62n + 1n)], [at(10, 2n ** 62n + 4n), at(2, 5n)]);
  assert.deepEqual(
    rows.map((row) => [row.name, offsetText(row.offset), row.behind]),
    [
      ['a-b-2', 'none', undefined],
      ['a-b-10', '4,611,686,018,427,387,905', 3n],
    ],
  );
});

test('typed offsets keep every digit', () => {
  assert.equal(stringifyJson(parseOffset(' 9,007,199,254,740,993 ', true)), '{"kafka_offset":9007199254740993}');
  assert.equal(stringifyJson(parseOffset('{"lsn": 1.50}', false)), '{"lsn":1.50}');
  for (const text of ['', '-1', '1,5', '1e3', '9223372036854775808'])
    assert.equal(typeof parseOffset(text, true), 'string');
  for (const text of ['5', '{"a"']) assert.equal(typeof parseOffset(text, false), 'string');
});

test('a record that the search has not isolated is not skipped', () => {
  const search = advanceSearch(startSearch(health(FAILED)), health(`{"isolating":true,${RECORD}}`));
  assert.deepEqual([search.waiting.size, search.records], [0, []]);
});

test('the search waits until each task has failed again', () => {
  const failed = health(FAILED, FAILED);
  let search = advanceSearch(startSearch(failed), failed);
  assert.equal(search.waiting.size, 2);
  search = advanceSearch(search, health(FOUND, null));
  search = advanceSearch(search, failed);
  assert.deepEqual([search.waiting.size, search.records.length, search.remarks], [0, 1, ['Task 1 broke']]);
});

test('the request to skip a record keeps every digit, and names the phase for the advice', () => {
  const [record] = advanceSearch(startSearch(health(FAILED)), health(FOUND)).records;
  assert.ok(record);
  assert.equal(
    stringifyJson(skipRequest([record])),
    '{"skip":[{"topic":"a-b","partition":3,"offset":9007199254740993,"position":9007199254740992,"phase":"convert"}]}',
  );
});
