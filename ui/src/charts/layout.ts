// The geometry of charts and sparklines.

import type { Samples } from '../api/types';

export interface Mark {
  timeMs: number;
  label: string;
}

export interface PlacedMark extends Mark {
  /** From 0 at the left edge to 1 at the right edge. */
  position: number;
  isLabelled: boolean;
}

/** A chart of a new connector covers at least this many samples. */
const SAMPLES_MIN = 6;

/** The share of a chart's width that a label needs. */
export const LABEL_WIDTH = 0.2;

/** Marks that are closer than this share of the width would blur into one thick line. */
const MARK_DISTANCE_MIN = 0.01;

/** Returns the index of the first sample to draw, which leaves out the time before any list has data. */
export function firstIndex(lists: Samples[]): number {
  const latest = Math.max(0, (lists[0]?.length ?? 0) - SAMPLES_MIN);
  const starts = lists.map((list) => list.findIndex((value) => value !== null)).filter((index) => index >= 0);
  // Two more samples keep the mark for the connector's creation in view.
  return Math.max(0, Math.min(latest, ...starts.map((start) => start - 2)));
}

export function peak(values: Samples): number {
  return Math.max(0, ...values.map((value) => value ?? 0));
}

/** Returns a round upper bound for an axis, with some room above the highest value. */
export function axisMaximum(highest: number, unit = 1): number {
  const wanted = (highest * 1.05) / unit;
  if (wanted <= 1) return unit;
  const magnitude = 10 ** Math.floor(Math.log10(wanted));
  const factors = magnitude === 1 ? [2, 3, 4, 5, 6, 8] : [1, 1.5, 2, 3, 4, 5, 6, 8];
  return (factors.find((factor) => factor * magnitude >= wanted) ?? 10) * magnitude * unit;
}

/** Places the marks that are in the time range. Where labels would overlap, the latest mark keeps its label. */
export function placeMarks(marks: Mark[], startMs: number, endMs: number): PlacedMark[] {
  let taken = Number.POSITIVE_INFINITY;
  return marks
    .filter((mark) => mark.timeMs >= startMs)
    .sort((a, b) => b.timeMs - a.timeMs)
    .map((mark) => {
      // A change can be newer than the last sample.
      const position = Math.min(1, (mark.timeMs - startMs) / Math.max(1, endMs - startMs));
      const isLabelled = Math.min(position, 1 - LABEL_WIDTH / 2) <= taken - LABEL_WIDTH;
      if (isLabelled) taken = Math.min(position, 1 - LABEL_WIDTH / 2);
      return { ...mark, position, isLabelled };
    })
    .filter((mark, index, all) => (all[index - 1]?.position ?? 2) - mark.position > MARK_DISTANCE_MIN);
}

/** Returns the indexes of the values that have a gap on both sides, and therefore are not part of any line. */
export function isolatedIndexes(values: Samples): number[] {
  const isGap = (index: number) => (values[index] ?? null) === null;
  return values.flatMap((_, index) => (!isGap(index) && isGap(index - 1) && isGap(index + 1) ? [index] : []));
}

/** Returns the SVG paths of a line and of the area below it. Both are interrupted at gaps. */
export function sparklinePaths(values: Samples, width: number, height: number): { line: string; area: string } {
  const top = peak(values) * 1.25 || 1;
  const baseline = height - 1;
  const x = (index: number) => ((index / Math.max(1, values.length - 1)) * width).toFixed(1);
  let [line, area, run, start] = ['', '', '', 0];
  [...values, null].forEach((value, index) => {
    if (value !== null) {
      if (!run) start = index;
      run += `${run ? 'L' : 'M'}${x(index)} ${(baseline * (1 - value / top)).toFixed(1)}`;
    } else if (run) {
      // With round caps, a segment without length draws a single value as a dot.
      line += `${run}h0`;
      area += `${run}V${baseline}H${x(start)}z`;
      run = '';
    }
  });
  return { line, area };
}
