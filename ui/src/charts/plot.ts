// Draws the lines of a time chart with uPlot. The axes and marks are ordinary elements, so that they follow the theme.

import uPlot from 'uplot';
import 'uplot/dist/uPlot.min.css';
import type { Samples } from '../api/types';
import { isolatedIndexes } from './layout';
import type { ChartTone } from './Sparkline';

export interface Plot {
  update(lines: Samples[], maximum: number): void;
  destroy(): void;
}

/** A canvas cannot use CSS variables, so this asks the browser what a tone looks like in the current theme. */
function colorOf(container: HTMLElement, tone: ChartTone, alpha: number): string {
  const probe = container.appendChild(document.createElement('span'));
  probe.className = `tone-${tone}`;
  const channels = getComputedStyle(probe).color.match(/[\d.]+/g) ?? [];
  probe.remove();
  return `rgb(${channels.slice(0, 3).join(' ')} / ${alpha})`;
}

/** Creates a plot that fills `container`. `onHover` receives the index of the sample under the pointer. */
export function createPlot(container: HTMLElement, tones: ChartTone[], onHover: (index: number | null) => void): Plot {
  let [current, top]: [Samples[], number] = [[], 1];
  const size = () => ({ width: container.clientWidth, height: container.clientHeight });
  const series = tones.map((tone, line): uPlot.Series => {
    const stroke = () => colorOf(container, tone, 1);
    return {
      stroke,
      fill: () => colorOf(container, tone, tones.length > 1 ? 0.06 : 0.11),
      width: 1.5,
      points: { show: false, size: 5, fill: stroke, filter: () => isolatedIndexes(current[line] ?? []) },
    };
  });
  const options: uPlot.Options = {
    ...size(),
    padding: [1, 0, 1, 0],
    legend: { show: false },
    axes: [{ show: false }, { show: false }],
    scales: { x: { time: false }, y: { range: () => [0, top] } },
    cursor: { y: false, drag: { x: false, y: false }, points: { size: 6 } },
    series: [{}, ...series],
    hooks: { setCursor: [(self) => onHover(self.cursor.idx ?? null)] },
  };
  const plot = new uPlot(options, [[], ...tones.map(() => [])], container);

  const redraw = () => plot.redraw(false);
  const resizes = new ResizeObserver(() => plot.setSize(size()));
  resizes.observe(container);
  const themes = new MutationObserver(redraw);
  themes.observe(document.documentElement, { attributes: true });
  const systemTheme = matchMedia('(prefers-color-scheme: dark)');
  systemTheme.addEventListener('change', redraw);

  return {
    update(lines, maximum) {
      [current, top] = [lines, maximum];
      plot.setData([(lines[0] ?? []).map((_, index) => index), ...lines]);
    },
    destroy() {
      resizes.disconnect();
      themes.disconnect();
      systemTheme.removeEventListener('change', redraw);
      plot.destroy();
    },
  };
}
