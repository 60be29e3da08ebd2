import type { Samples } from '../api/types';
import { sparklinePaths } from './layout';
import './charts.css';

export type ChartTone = 'accent' | 'second' | 'warn' | 'muted';

interface Props {
  values: Samples;
  tone?: ChartTone;
  width?: number;
  height?: number;
}

/** A small chart without axes. It is decoration for the figure beside it, so screen readers skip it. */
export function Sparkline({ values, tone = 'accent', width = 84, height = 20 }: Props) {
  const { line, area } = sparklinePaths(values, width, height);
  return (
    <svg class={`sparkline tone-${tone}`} width={width} height={height} aria-hidden="true">
      <path class="area" d={area} />
      <path class="line" d={line} />
    </svg>
  );
}
