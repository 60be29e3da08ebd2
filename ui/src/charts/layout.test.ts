import assert from 'node:assert/strict';
import { test } from 'node:test';
import { axisMaximum, firstIndex, isolatedIndexes, placeMarks, sparklinePaths } from './layout';

test('the axis ends at a round number above the highest value', () => {
  assert.deepEqual(
    [0, 0.4, 1, 25, 100, 1240, 9000].map((value) => axisMaximum(value)),
    [1, 1, 2, 30, 150, 1500, 10000],
  );
  assert.equal(axisMaximum(130_000, 60_000), 180_000);
});

test('the time before the first value is left out, but one minute remains', () => {
  const startingAt = (start: number) => Array.from({ length: 180 }, (_, index) => (index < start ? null : 0));
  assert.equal(firstIndex([startingAt(90), startingAt(40), startingAt(180)]), 38);
  assert.equal(firstIndex([startingAt(178)]), 174);
  assert.equal(firstIndex([]), 0);
});

test('of two marks that are close, only the later one has a label', () => {
  const marks = [-1, 10, 50, 55, 120].map((timeMs) => ({ timeMs, label: '' }));
  const placed = placeMarks(marks, 0, 100).map((mark) => [mark.position, mark.isLabelled]);
  assert.deepEqual(placed, [
    [1, true],
    [0.55, true],
    [0.5, false],
    [0.1, true],
  ]);
});

test('a gap interrupts the line instead of dropping to zero', () => {
  assert.equal(sparklinePaths([0, 4, null, 4], 30, 11).line, 'M0.0 10.0L10.0 2.0h0M30.0 2.0h0');
  assert.deepEqual(sparklinePaths([null, null], 30, 11), { line: '', area: '' });
  assert.deepEqual(isolatedIndexes([0, null, 1, 2, null, 3]), [0, 5]);
});
