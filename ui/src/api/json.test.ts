import assert from 'node:assert/strict';
import { test } from 'node:test';
import { parseJson, parseOffsetsBody, parseRecordsBody, stringifyJson } from './json';
import type { ConnectorOffsets, DeadLetterPage } from './types';

test('numbers, escapes and the order of keys survive a round trip', () => {
  const text = '{"b":9007199254740993,"2":[1.10,2.0E23,-0,{},[]],"1":"a\\"],:\\\\","__proto__":null}';
  assert.equal(stringifyJson(parseJson(text)), text);
  assert.equal(stringifyJson(parseJson(' [ true ,\n"a b" ] ')), '[true,"a b"]');
});

test('invalid JSON is rejected', () => {
  for (const text of ['', '{"a"}', '[1', '01']) assert.throws(() => parseJson(text), SyntaxError);
});

test('plain values are written like JSON.stringify writes them', () => {
  const value = { a: [1, undefined, 'x'], b: undefined, c: { d: null, e: false } };
  assert.equal(stringifyJson(value), JSON.stringify(value));
});

test('offsets are sent back exactly as they were received', () => {
  const text =
    '{"offsets":[{"partition":{"n":1.0},"offset":{"lsn":18446744073709551615}},{"partition":{},"offset":null}]}';
  const body = parseOffsetsBody<ConnectorOffsets>(text);
  assert.equal(body.offsets[1]?.offset, null);
  assert.equal(stringifyJson(body), text);
});

test('only the content and the offsets of records stay exact', () => {
  const [record] = parseRecordsBody<DeadLetterPage>(
    '{"records":[{"partition":1,"offset":9007199254740993,"key":"k","value":null,' +
      '"headers":[{"key":"h","value":0.10}],"source":{"offset":"{}"}}]}',
  ).records;
  assert.deepEqual(record, {
    partition: 1,
    offset: parseJson('9007199254740993'),
    key: parseJson('"k"'),
    value: null,
    headers: [{ key: 'h', value: parseJson('0.10') }],
    source: { offset: '{}' },
  });
});
