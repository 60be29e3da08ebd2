import { useLayoutEffect, useMemo, useRef, useState } from 'preact/hooks';
import { api, path } from '../../api/client';
import { usePoll } from '../../api/hooks';
import type { ConnectorLogs } from '../../api/types';
import { Button, Card, classes, download, Empty, Loaded, SearchInput, Select } from '../../components';
import { formatCount, formatDateTime, formatTime, listNames, plural } from '../../format';
import { useQuery } from '../../router';
import { matcher } from '../../search';
import { visible, visibleLines } from '../../visible';
import type { ConnectorProps } from '../connector';
import { addLines, LINES_MAX, type LogBuffer, lineText, type NumberedLine } from './log-buffer';
import './logs.css';

const LEVELS = [
  { value: '', label: 'All levels' },
  { value: 'info', label: 'Info and above' },
  { value: 'warn', label: 'Warnings and errors' },
  { value: 'error', label: 'Errors' },
];

export function LogsTab({ connector }: ConnectorProps) {
  const { name, health } = connector;
  const [query, changeQuery] = useQuery();
  const [level, task] = [query.get('level') ?? '', query.get('task') ?? ''];
  const [filter, setFilter] = useState('');
  const [follows, setFollows] = useState(true);

  async function load(signal: AbortSignal, previous: LogBuffer | undefined): Promise<LogBuffer> {
    const query = {
      level: level || null,
      task: task || null,
      limit: LINES_MAX,
      cursor: previous?.cursor,
      wait: previous ? 5000 : 0,
    };
    return addLines(previous, await api.get<ConnectorLogs>(path`connectors/${name}/logs`, { query, signal }));
  }
  const logs = usePoll(load, 500, [name, level, task], { enabled: follows });
  const all = logs.data?.lines;
  const lines = useMemo(
    () => all?.filter((line) => matcher(filter)(line.worker_id, line.logger, line.message)) ?? [],
    [all, filter],
  );
  // The view is rendered again with each poll of the health. Unchanged elements are skipped.
  const list = useMemo(() => <Lines lines={lines} />, [lines]);

  function select(changes: Record<string, string>) {
    changeQuery(changes);
    setFollows(true);
  }
  const tasks = [...new Set([...health.tasks.map((each) => String(each.task)), ...(task ? [task] : [])])];
  const taskOptions = [{ value: '', label: 'All tasks' }, ...tasks.map((value) => ({ value, label: `Task ${value}` }))];
  const save = () => download(`${name}.log`, lines.map((line) => `${visibleLines(lineText(line))}\n`).join(''));
  const actions = (
    <>
      <SearchInput label="Find in the log" value={filter} onInput={setFilter} shortcut class="compact-input" />
      <Select label="Level" value={level} options={LEVELS} onChange={(value) => select({ level: value })} />
      <Select label="Task" value={task} options={taskOptions} onChange={(value) => select({ task: value })} />
      <Button small icon={follows ? 'pause' : 'play'} disabled={!logs.data} onClick={() => setFollows(!follows)}>
        {follows ? 'Freeze' : 'Follow'}
      </Button>
      <Button small variant="quiet" icon="download" label="Download these lines" onClick={save} />
    </>
  );
  const isFiltered = Boolean(filter || level || task);
  return (
    <Card
      title="Logs"
      actions={actions}
      footer={logs.data && <Footer buffer={logs.data} error={logs.error} follows={follows} shown={lines.length} />}
    >
      <Loaded resource={logs}>
        {() =>
          lines.length > 0 ? (
            list
          ) : (
            <Empty icon="search" title={isFiltered ? 'No line matches' : 'No log lines yet'}>
              Each worker keeps the latest lines of the connector in memory, until the worker stops. It keeps only the
              lines that its log level permits. An administrator can change that level under Workers.
            </Empty>
          )
        }
      </Loaded>
    </Card>
  );
}

function Footer({
  buffer,
  error,
  follows,
  shown,
}: {
  buffer: LogBuffer;
  error?: Error;
  follows: boolean;
  shown: number;
}) {
  const problem = error
    ? `Cannot fetch new lines: ${error.message}`
    : buffer.missing.length > 0 && `The lines of ${listNames(buffer.missing)} are missing`;
  const isFull = buffer.lines.length === LINES_MAX;
  return (
    <span class="row live-state">
      <span class={classes('dot', problem ? 'warn' : follows && 'ok')} />
      {problem ? visible(problem) : follows ? 'Following all workers' : 'Frozen'}
      <span class="push num">
        {isFull ? `${formatCount(shown)} of the last ${formatCount(LINES_MAX)} lines` : plural(shown, 'line')}
      </span>
    </span>
  );
}

const LEVEL_TONES: Record<string, string> = { ERROR: 'bad', WARN: 'warn' };

/** The lines, which stay scrolled to the end unless the user has scrolled up. */
function Lines({ lines }: { lines: NumberedLine[] }) {
  const box = useRef<HTMLDivElement>(null);
  const isAtEnd = useRef(true);
  useLayoutEffect(() => {
    if (box.current && isAtEnd.current) box.current.scrollTop = box.current.scrollHeight;
  }, [lines]);
  function onScroll() {
    const { scrollHeight = 0, scrollTop = 0, clientHeight = 0 } = box.current ?? {};
    isAtEnd.current = scrollHeight - scrollTop - clientHeight < 24;
  }
  return (
    <div class="log mono" ref={box} role="log" aria-label="Log lines" aria-live="off" tabIndex={0} onScroll={onScroll}>
      {lines.map((line) => (
        <div key={line.id} class={`log-line log-${LEVEL_TONES[line.level] ?? 'plain'}`}>
          {line.followsGap && <i class="log-gap muted">Some lines before this one were overwritten on the worker.</i>}
          <span class="muted" title={formatDateTime(line.time_ms)}>
            {formatTime(line.time_ms)}.{String(line.time_ms % 1000).padStart(3, '0')}
          </span>
          <span class={LEVEL_TONES[line.level] ?? 'muted'}>{line.level}</span>
          <span class="muted">{line.task === null ? 'connector' : `task ${line.task}`}</span>
          <span class="muted clip">{visible(line.worker_id)}</span>
          <span class={line.withheld ? 'log-message muted' : 'log-message'} title={visible(line.logger)}>
            {visibleLines(line.message)}
          </span>
        </div>
      ))}
    </div>
  );
}
