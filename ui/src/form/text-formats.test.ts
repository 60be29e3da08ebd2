import assert from 'node:assert/strict';
import { test } from 'node:test';
import { stringifyJson } from '../api/json';
import { toDraft } from './draft';
import { pastedRecords } from './samples';
import { formatSettings, parseSettings, TextError, type TextFormat } from './text-formats';

const parsed = (format: TextFormat, text: string) => Object.fromEntries(parseSettings(format, text));

function assertError(format: TextFormat, text: string, line: number, message: RegExp) {
  assert.throws(
    () => parseSettings(format, text),
    (error) => error instanceof TextError && error.line === line && message.test(error.message),
    text,
  );
}

test('both formats preserve any name and value', () => {
  const texts = [
    ' a ',
    '#a',
    '!a',
    '=',
    ': b',
    'a\\',
    '\\u00e9',
    '\\\\d+',
    'a\r\nb\t\f',
    '\0',
    '"é😀"',
    '\u2028',
    '10',
  ];
  const draft = new Map([
    ...texts.map((text) => [text, text] as const),
    ['empty', ''],
    ['config', '{'],
    ['__proto__', 'x'],
  ]);
  for (const format of ['json', 'properties'] as const) {
    assert.deepEqual(parseSettings(format, formatSettings(format, draft)), draft, format);
    assert.equal(parseSettings(format, formatSettings(format, new Map())).size, 0);
  }
});

test('the name and the class come first', () => {
  const draft = toDraft({ b: '1', a: '2', 'connector.class': 'C', name: 'n' });
  assert.equal(formatSettings('properties', draft), 'name=n\nconnector.class=C\na=2\nb=1\n');
});

test('properties have comments, continued lines and three separators', () => {
  const text = '# a\\\n! b\n\n  a = 1 \nb:2\nc 3\nd\ne=x,\\\n   #y\nf=\\u00e9\\q\\\\\ng=h=i\\';
  assert.deepEqual(parsed('properties', text), { a: '1 ', b: '2', c: '3', d: '', e: 'x,#y', f: 'éq\\', g: 'h=i' });
});

test('errors in properties name their line', () => {
  assertError('properties', 'a=1,\\\n2\nb=C:\\users', 3, /hexadecimal/);
  assertError('properties', 'a=1\n\na=2', 3, /a is set twice/);
  assertError('properties', '\n=1', 2, /name/);
});

test('JSON may have numbers, booleans, nulls and the wrapper of a POST', () => {
  const settings = '{"a": 9223372036854775807, "b": true, "c": null}';
  assert.deepEqual(parsed('json', settings), { a: '9223372036854775807', b: 'true' });
  assert.deepEqual(parsed('json', '{"name": "n", "config": {"a": "1"}}'), { name: 'n', a: '1' });
});

test('errors in JSON name their line', () => {
  assertError('json', '', 1, /Expected \{/);
  assertError('json', '{\n"a": "1"\n"b": "2"\n}', 2, /comma/);
  assertError('json', '{\n"a": "1",\n}', 2, /Remove the comma/);
  assertError('json', '{\n"a": "1",\nb: "2"}', 3, /double quotes/);
  assertError('json', '{\n"a": ["x"]}', 2, /value of a/);
  assertError('json', '{\n"a": "\\d"}', 2, /backslash/);
  assertError('json', '{\n"a": "1",\n"a": "2"}', 3, /twice/);
  assertError('json', '{}\n}', 2, /after the closing/);
  assertError('json', '{"initial_state": "PAUSED", "config": {}}', 1, /outside/);
  assertError('json', '{"name": "a", "config": {"name": "b"}}', 1, /differs/);
});

test('pasted text is one JSON document, or one value or record per line', () => {
  const records = (text: string) => JSON.parse(stringifyJson(pastedRecords(text, toDraft({ topics: 'a,b' }))));
  const raw = (value: string) => ({
    topic: 'a',
    key: null,
    value,
    headers: [],
    timestamp: null,
    partition: null,
    raw: true,
  });
  assert.deepEqual(records('{\n "id": 1\n}\n'), [raw('{\n "id": 1\n}')]);
  assert.deepEqual(records('plain\n\n{"topic": "t", "value": null}\n{"topic": "news"}'), [
    raw('plain'),
    { topic: 't', value: null },
    raw('{"topic": "news"}'),
  ]);
});
