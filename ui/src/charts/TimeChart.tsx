import { useEffect, useRef, useState } from 'preact/hooks';
import type { Samples } from '../api/types';
import { axisMaximum, firstIndex, LABEL_WIDTH, type Mark, type PlacedMark, peak, placeMarks } from './layout';
import { createPlot, type Plot } from './plot';
import type { ChartTone } from './Sparkline';
import './charts.css';

export interface ChartLine {
  label: string;
  /** All lines of a chart have the same number of values. Keep the array's identity while it does not change. */
  values: Samples;
  tone?: ChartTone;
}

interface Props {
  label: string;
  startMs: number;
  stepMs: number;
  lines: ChartLine[];
  marks?: Mark[];
  format: (value: number) => string;
  /** The index of the first sample to draw. By default, the time before the first value is left out. */
  from?: number;
  /** The axis ends at a round multiple of this. */
  unit?: number;
  /** The height in pixels, including the time axis. */
  height?: number;
}

const clock = (timeMs: number, length: 5 | 8) => new Date(timeMs).toTimeString().slice(0, length);
const percent = (share: number) => `${(share * 100).toFixed(2)}%`;

/** Values over time, with gaps where nothing was measured and a mark for each event. */
export function TimeChart({ label, startMs, stepMs, lines, marks = [], format, from, unit, height = 78 }: Props) {
  const container = useRef<HTMLDivElement>(null);
  const plot = useRef<Plot | null>(null);
  const [hovered, setHovered] = useState<number | null>(null);

  const first = from ?? firstIndex(lines.map((line) => line.values));
  const shown = lines.map((line) => line.values.slice(first));
  const last = Math.max(1, (shown[0]?.length ?? 0) - 1);
  // A value is drawn at the end of its interval.
  const timeAt = (index: number) => startMs + (first + index + 1) * stepMs;
  const highest = peak(shown.flat());
  const maximum = axisMaximum(highest, unit);
  const tones = lines.map((line) => line.tone ?? 'accent');

  useEffect(() => {
    plot.current = container.current && createPlot(container.current, tones, setHovered);
    return () => plot.current?.destroy();
  }, [tones.join()]);
  useEffect(() => {
    plot.current?.update(shown, maximum);
  }, [tones.join(), first, maximum, ...lines.map((line) => line.values)]);

  const placed = placeMarks(marks, timeAt(0), timeAt(last));
  const isEmpty = shown.flat().every((value) => value === null);
  const summary = isEmpty ? 'no data' : `at most ${format(highest)}`;
  const events = placed.map((mark) => `, ${mark.label} at ${clock(mark.timeMs, 5)}`).join('');
  return (
    <div
      class="time-chart"
      style={{ height: `${height}px` }}
      role="img"
      aria-label={`${label} since ${clock(timeAt(0), 5)}: ${summary}${events}`}
    >
      <div class="plot-area">
        <div class="plot" ref={container} />
        {isEmpty && <span class="no-data">No data</span>}
        <TimeAxis startMs={timeAt(0)} endMs={timeAt(last)} marks={placed} />
        {hovered !== null && !isEmpty && (
          <div class={`readout ${hovered > last / 2 ? 'left' : 'right'}`}>
            <span class="muted">{clock(timeAt(hovered), 8)}</span>
            {lines.map((line, index) => {
              const value = shown[index]?.[hovered] ?? null;
              return <span key={line.label}>{`${line.label}: ${value === null ? 'no data' : format(value)}`}</span>;
            })}
          </div>
        )}
      </div>
      <div class="value-axis">
        <span>{isEmpty ? '' : format(maximum)}</span>
        <span>0</span>
      </div>
    </div>
  );
}

function TimeAxis({ startMs, endMs, marks }: { startMs: number; endMs: number; marks: PlacedMark[] }) {
  const isFree = (edge: number) => marks.every((it) => !it.isLabelled || Math.abs(it.position - edge) > LABEL_WIDTH);
  // In minutes, both ends of a new connector's chart could have the same label.
  const length = endMs - startMs < 120_000 ? 8 : 5;
  const side = (position: number) => (position > 0.9 ? 'end' : position < 0.1 ? 'start' : 'middle');
  return (
    <>
      {isFree(0) && <span class="time start">{clock(startMs, length)}</span>}
      {isFree(1) && <span class="time end">{clock(endMs, length)}</span>}
      {marks.map((mark) => (
        <span key={`${mark.timeMs} ${mark.label}`} class="event" style={{ left: percent(mark.position) }}>
          {mark.isLabelled && <span class={`time ${side(mark.position)}`}>{mark.label}</span>}
        </span>
      ))}
    </>
  );
}
