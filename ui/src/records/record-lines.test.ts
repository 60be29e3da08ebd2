import assert from 'node:assert/strict';
import { test } from 'node:test';
import { parseJson } from '../api/json';
import type { RecordView } from '../api/types';
import { compareRecords, type RecordLine, recordLines } from './record-lines';

function record(value: string, rest: Partial<RecordView> = {}): RecordView {
  return { topic: 't', key: null, value: parseJson(value), headers: [], timestamp: 1, partition: 0, ...rest };
}

const texts = (lines: RecordLine[]) => lines.map((line) => `${line.prefix}${line.text}${line.hasComma ? ',' : ''}`);
const changed = (lines: RecordLine[]) => texts(lines.filter((line) => line.isChanged));

test('a record is printed without its schema, and with every digit', () => {
  const lines = recordLines(record('{"schema":{"type":"struct"},"payload":{"id":9007199254740993,"a":[0.10],"b":{}}}'));
  assert.deepEqual(texts(lines), ['{', '  "id": 9007199254740993,', '  "a": [', '    0.10', '  ],', '  "b": {}', '}']);
});

test('bytes are indented only if they are JSON', () => {
  assert.deepEqual(texts(recordLines(record('"[1]"', { raw: true }))), ['[', '  1', ']']);
  assert.deepEqual(texts(recordLines(record('"{oops"', { raw: true }))), ['{oops']);
  assert.deepEqual(texts(recordLines(record('"eta"', { raw: true }))), ['eta']);
  assert.deepEqual(texts(recordLines(record('"null"', { raw: true }))), ['"null"']);
  const deep = JSON.stringify('['.repeat(3000) + ']'.repeat(3000));
  assert.deepEqual(texts(recordLines(record(deep, { raw: true }))), [JSON.parse(deep)]);
});

test('changed, removed and added fields are marked, and moved ones are not', () => {
  const { before, after, changes } = compareRecords(record('{"a":1,"b":2,"c":3}'), record('{"c":3,"a":"1","d":4}'));
  assert.deepEqual(changed(before), ['  "a": 1,', '  "b": 2,']);
  assert.deepEqual(changed(after), ['  "a": "1",', '  "d": 4']);
  assert.equal(changes, 3);
});

test('a change of the type alone is shown', () => {
  const typed = (type: string) =>
    record(`{"schema":{"type":"struct","fields":[{"field":"n","type":"${type}"}]},"payload":{"n":1}}`);
  const line = compareRecords(typed('int64'), typed('int32')).after[1];
  assert.deepEqual([line?.isChanged, line?.showsType, line?.type], [true, true, 'int32']);
});

test('the topic appears once it changes, and repeated headers are told apart', () => {
  const header = { key: 'h', value: parseJson('1') };
  const { after } = compareRecords(
    record('1', { headers: [header] }),
    record('1', { topic: 'u', headers: [header, header] }),
  );
  assert.deepEqual(changed(after), ['topic u', 'header "h": 1']);
});

test('the value comes before the key and the headers', () => {
  const lines = recordLines(record('"row"', { key: parseJson('1'), headers: [{ key: 'h', value: parseJson('2') }] }));
  assert.deepEqual(texts(lines), ['"row"', 'key 1', 'header "h": 2']);
});
