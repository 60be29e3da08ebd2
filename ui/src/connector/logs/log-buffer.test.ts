import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { ConnectorLogs } from '../../api/types';
import { addLines, LINES_MAX } from './log-buffer';

function logs(count: number, truncated = false): ConnectorLogs {
  const line = { time_ms: 0, level: 'INFO', worker_id: 'w', task: 0, logger: 'l', message: 'm', withheld: false };
  return { lines: Array(count).fill(line), cursor: 'c', truncated, missing: [] };
}

test('only the newest lines are kept', () => {
  const { lines } = addLines(addLines(undefined, logs(LINES_MAX)), logs(2));
  assert.deepEqual([lines.length, lines[0]?.id, lines.at(-1)?.id], [LINES_MAX, 3, LINES_MAX + 2]);
});

test('a gap is shown before the next line, even if that arrives later', () => {
  const buffer = [logs(0, true), logs(2), logs(1)].reduce(addLines, addLines(undefined, logs(1)));
  assert.deepEqual(
    buffer.lines.map((line) => line.followsGap),
    [false, true, false, false],
  );
});
