import assert from 'node:assert/strict';
import { test } from 'node:test';
import * as format from './format';

test('a figure that is not known is a dash', () => {
  const { formatBytes, formatCompact, formatCount, formatDateTime, formatDuration, formatRate } = format;
  for (const formatter of [formatBytes, formatCompact, formatCount, formatDateTime, formatDuration, formatRate]) {
    assert.deepEqual([formatter(null), formatter(undefined)], ['–', '–']);
  }
  assert.equal(formatDateTime(9e18), '–');
});

test('rates keep a trickle apart from zero', () => {
  assert.deepEqual([0, 0.01, 0.44, 3, 1215.4].map(format.formatRate), ['0', '<0.1', '0.4', '3', '1,215']);
  assert.deepEqual([999, 41_240, 999_999, 2_500_000].map(format.formatCompact), ['999', '41.2k', '1M', '2.5M']);
});

test('durations and sizes use one unit', () => {
  const day = 86_400_000;
  assert.deepEqual([-5, 400, 59_999, 60_000, 7_200_000, day, 60 * day, 800 * day].map(format.formatDuration), [
    '0 s',
    '0.4 s',
    '59 s',
    '1 min',
    '2 h',
    '1 day',
    '2 months',
    '2 years',
  ]);
  assert.deepEqual([0, 1536, 77_594_624].map(format.formatBytes), ['0 B', '1.5 KiB', '74 MiB']);
  assert.deepEqual([format.formatAgo(5000, 0), format.formatAgo(0, 360_000)], ['just now', '6 min ago']);
});

test('lists of names are shortened', () => {
  const lists = ['a', 'ab', 'abc', 'abcd'].map((names) => format.listNames([...names]));
  assert.deepEqual(lists, ['a', 'a and b', 'a, b and c', 'a, b and 2 more']);
});

test('capitalizing a message leaves names alone', () => {
  assert.equal(format.formatCause('the file is missing'), 'The file is missing');
  assert.equal(format.formatCause('batch.size is invalid'), 'batch.size is invalid');
  assert.equal(
    format.formatCause('cast rejects 5% of the records'),
    'The transformation “cast” rejects 5% of the records',
  );
});

test('a plugin is labelled with its system', () => {
  const classes = [
    'io.confluent.connect.jdbc.JdbcSinkConnector',
    'FileStreamSource',
    'a.S3SinkConnector',
    'a.SinkConnector',
  ];
  assert.deepEqual(classes.map(format.pluginLabel), ['JDBC', 'File', 'S3', 'SinkConnector']);
});
