// The table of connectors. It renders only the rows in and near the window, and fills the rest with two spacers.

import { useLayoutEffect, useRef } from 'preact/hooks';
import type { ClusterSeries, ConnectorSummary, Samples } from '../api/types';
import { firstIndex } from '../charts/layout';
import { Sparkline } from '../charts/Sparkline';
import { serverNow } from '../cluster/cluster';
import { classes, HealthBadge, Icon } from '../components';
import { lagDetails, lagText } from '../connector/backlog';
import { formatAge, formatCount, formatCpu, formatDateTime, formatRate, pluginLabel, plural, UNKNOWN } from '../format';
import { href } from '../router';
import { visible } from '../visible';
import { ROW_HEIGHT, type Selection, useVisibleRange } from './hooks';
import type { Line } from './rows';

const PIPS_MAX = 5;
/** Lag up to this age is normal, whatever the connector's health. */
const NOTABLE_LAG_MS = 60_000;

function Flow({ row }: { row: ConnectorSummary }) {
  const [topic, ...others] = row.topics;
  const system = (
    <span class="muted clip flow-system" title={visible(row.class)}>
      {visible(pluginLabel(row.class))}
    </span>
  );
  if (topic === undefined) return <span class="row">{system}</span>;
  const topics = (
    <>
      <Icon name="topic" class="muted" />
      <span class="clip" title={visible(row.topics.join(', '))}>
        {visible(topic)}
      </span>
      {others.length > 0 && <span class="muted">{others.length < 9 ? `+${others.length}` : '+9…'}</span>}
    </>
  );
  return (
    <span class="row">
      {row.type === 'source' ? system : topics}
      <Icon name="arrow" class="muted" />
      <span class="sr">to</span>
      {row.type === 'source' ? topics : system}
    </span>
  );
}

function Tasks({ row: { tasks, health } }: { row: ConnectorSummary }) {
  const running = health === 'stalled' || health === 'unknown' ? 'warn' : 'ok';
  const tone = (pip: number) => (pip < tasks.failed ? 'bad' : pip < tasks.total - tasks.running ? 'muted' : running);
  return (
    <span class="row" title={`${tasks.running} of ${plural(tasks.total, 'task')} running`}>
      <span class="muted num">{`${tasks.running}/${tasks.total}`}</span>
      <span class="pips">
        {Array.from({ length: Math.min(tasks.total, PIPS_MAX) }, (_, pip) => (
          <i key={pip} class={`tile-${tone(pip)}`} />
        ))}
      </span>
    </span>
  );
}

function Cells({ row, trend }: { row: ConnectorSummary; trend: Samples | undefined }) {
  const { changed, lag_ms, dead_letters } = row;
  const lagging = row.health === 'behind' || (row.health !== 'paused' && (lag_ms ?? 0) > NOTABLE_LAG_MS);
  const author = changed && changed.user !== 'anonymous' ? ` · ${visible(changed.user)}` : '';
  return (
    <>
      <td>
        <a href={href.connector(row.name)} title={visible(row.name)}>
          {visible(row.name)}
        </a>
      </td>
      <td title={row.reason && visible(row.reason)}>
        <HealthBadge health={row.health} plain />
      </td>
      <td class="from-large">
        <Flow row={row} />
      </td>
      <td class="from-medium">
        <Tasks row={row} />
      </td>
      <td class="from-small">
        <span class="row rate">
          {trend && <Sparkline values={trend} tone={row.rate ? 'accent' : 'muted'} />}
          <span class={classes('num', !row.rate && 'muted')}>{formatRate(row.rate)}</span>
        </span>
      </td>
      <td class={classes('from-medium num', !row.cpu_cores && 'muted')}>{formatCpu(row.cpu_cores)}</td>
      <td class={`from-medium num ${lagging ? 'warn' : 'muted'}`} title={lagDetails(row)}>
        {lagText(row)}
      </td>
      <td class={`from-medium num ${dead_letters ? 'warn' : 'muted'}`}>{formatCount(dead_letters)}</td>
      <td
        class="from-widest num muted"
        title={changed && `Version ${changed.version}, ${formatDateTime(changed.time_ms)}${author}`}
      >
        {changed ? formatAge(changed.time_ms, serverNow()) + author : UNKNOWN}
      </td>
    </>
  );
}

function Header({ selection, count }: { selection: Selection; count: number }) {
  const selected = selection.names.length;
  return (
    <thead>
      <tr aria-rowindex={1}>
        <th class="column-select">
          <input
            type="checkbox"
            aria-label="Select all"
            checked={selected > 0 && selected === count}
            indeterminate={selected > 0 && selected < count}
            onChange={() => selection.setAll(selected === 0)}
          />
        </th>
        <th class="column-name">Name</th>
        <th class="column-health">Health</th>
        <th class="from-large">Flow</th>
        <th class="from-medium column-tasks">Tasks</th>
        <th class="from-small column-rate num">Records/s</th>
        <th class="from-medium column-cpu num">CPU</th>
        <th class="from-medium column-lag num">Lag</th>
        <th class="from-medium column-letters num">Dead letters</th>
        <th class="from-widest column-change num">Last change</th>
      </tr>
    </thead>
  );
}

interface Props {
  lines: Line[];
  selection: Selection;
  series: ClusterSeries | undefined;
  onVisible(names: string[]): void;
}

export function ConnectorTable({ lines, selection, series, onVisible }: Props) {
  const body = useRef<HTMLTableSectionElement>(null);
  const [start, end] = useVisibleRange(body, lines.length);
  const rendered = lines.slice(start, end);
  const names = rendered.map((line) => line.name);
  useLayoutEffect(() => onVisible(names), [JSON.stringify(names)]);

  // All sparklines cover the same time.
  const trends = new Map(Object.entries(series?.connectors ?? {}));
  const from = firstIndex([...trends.values()]);
  const spacer = (rows: number) => rows > 0 && <tr class="spacer" style={{ height: `${rows * ROW_HEIGHT}px` }} />;
  return (
    <table aria-label="Connectors" aria-rowcount={lines.length + 1}>
      <Header selection={selection} count={lines.length} />
      <tbody ref={body}>
        {spacer(start)}
        {rendered.map(({ name, summary }, index) => (
          <tr
            key={name}
            aria-rowindex={start + index + 2}
            class={classes(summary && selection.has(name) && 'selected')}
          >
            <td class="column-select">
              {summary && (
                <input
                  type="checkbox"
                  aria-label={`Select ${visible(name)}`}
                  checked={selection.has(name)}
                  onClick={(event) => selection.toggle(name, event.shiftKey)}
                />
              )}
            </td>
            {summary ? (
              <Cells row={summary} trend={trends.get(name)?.slice(from)} />
            ) : (
              <td class="muted" colSpan={2}>
                {visible(name)} was deleted
              </td>
            )}
          </tr>
        ))}
        {spacer(lines.length - end)}
      </tbody>
    </table>
  );
}
