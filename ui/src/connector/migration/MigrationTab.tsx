// Shows whether a mirror has copied its topics, and where the consumer groups are in both clusters.

import { useState } from 'preact/hooks';
import { api, path } from '../../api/client';
import { usePoll } from '../../api/hooks';
import type { GroupMigration, GroupOffset, MigrationStatus, TopicMigration } from '../../api/types';
import { Banner, Card, type Column, Loaded, SearchInput, Table, Tag, type Tone } from '../../components';
import { formatAge, formatCount, formatTime, plural, sentence, simpleClassName, UNKNOWN } from '../../format';
import { visible } from '../../visible';
import type { ConnectorProps } from '../connector';

/** Each request asks both clusters about every partition and group. */
const POLL_MS = 10_000;
/** A cluster that is down takes long to fail a request. */
const TIMEOUT_MS = 100_000;
const ROWS_MAX = 200;
const MESSAGES_MAX = 10;

const TONES: Record<string, Tone> = {
  complete: 'ok',
  ready: 'ok',
  committed: 'ok',
  copying: 'accent',
  active: 'accent',
  incomplete: 'bad',
  suspended: 'bad',
  failed: 'bad',
  blocked: 'bad',
};

interface OffsetRow {
  group: GroupMigration;
  offset: GroupOffset;
}

export function isMirrorSource(className: string): boolean {
  return /^MirrorSource(Connector)?$/.test(simpleClassName(className));
}

export function MigrationTab({ connector: { name } }: ConnectorProps) {
  const status = usePoll(
    (signal) => api.get<MigrationStatus>(path`connectors/${name}/migration`, { signal, timeoutMs: TIMEOUT_MS }),
    POLL_MS,
    [name],
  );
  if (!status.data) {
    return (
      <Card>
        <Loaded resource={status}>{() => null}</Loaded>
      </Card>
    );
  }
  return (
    <>
      {status.error && (
        <Banner tone="warn" title={`This is the state at ${formatTime(status.data.time_ms)}`}>
          {visible(status.error.message)}
        </Banner>
      )}
      <Findings status={status.data} />
      <Tables status={status.data} />
    </>
  );
}

function Findings({ status }: { status: MigrationStatus }) {
  const faults = status.problems.filter((problem) => !problem.temporary || problem.kind === 'unavailable');
  const pending = status.problems.filter((problem) => !faults.includes(problem));
  return (
    <>
      <Messages tone="bad" title="A cut-over would be refused" texts={faults.map((each) => each.message)} />
      <Messages tone="accent" title="A cut-over would have to wait" texts={pending.map((each) => each.message)} />
      <Messages tone="warn" title="Before you move" texts={status.warnings} />
    </>
  );
}

function Messages({ tone, title, texts }: { tone: Tone; title: string; texts: string[] }) {
  if (texts.length === 0) return null;
  return (
    <Banner tone={tone} title={title}>
      {texts.slice(0, MESSAGES_MAX).map((text) => (
        <p key={text}>{visible(sentence(text))}</p>
      ))}
      {texts.length > MESSAGES_MAX && <p>And {formatCount(texts.length - MESSAGES_MAX)} more.</p>}
    </Banner>
  );
}

function Tables({ status }: { status: MigrationStatus }) {
  const [filter, setFilter] = useState('');
  const matches = (...names: string[]) => names.some((name) => name.toLowerCase().includes(filter.toLowerCase()));
  const topics = status.topics.filter((topic) => matches(topic.topic));
  const offsets = status.groups
    .flatMap((group) => group.offsets.map((offset) => ({ group, offset })))
    .filter(({ group, offset }) => matches(group.group, offset.topic));
  const complete = status.topics.filter((topic) => topic.state === 'complete').length;
  return (
    <>
      <Card
        title="Topics"
        subtitle={visible(`${complete} of ${status.topics.length} complete in cluster ${status.target}`)}
        actions={<SearchInput label="Filter topics and groups" value={filter} onInput={setFilter} />}
        footer={omitted(topics.length)}
      >
        <Table
          label="Topics"
          columns={TOPIC_COLUMNS}
          rows={topics.slice(0, ROWS_MAX)}
          rowKey={(topic) => topic.topic}
          empty="No topics."
        />
      </Card>
      <Card title="Consumer groups" subtitle={plural(status.groups.length, 'group')} footer={omitted(offsets.length)}>
        <Table
          label="Offsets of the groups"
          columns={offsetColumns(status.time_ms)}
          rows={offsets.slice(0, ROWS_MAX)}
          rowKey={(_, index) => index}
          minWidth={960}
          empty="No groups."
        />
      </Card>
    </>
  );
}

function omitted(rows: number): string | undefined {
  return rows > ROWS_MAX ? `These are the first ${ROWS_MAX} of ${formatCount(rows)} rows. Use the filter.` : undefined;
}

function State({ state }: { state: string }) {
  return <Tag tone={TONES[state] ?? 'warn'}>{visible(state)}</Tag>;
}

const TOPIC_COLUMNS: Column<TopicMigration>[] = [
  { header: 'Topic', cell: (topic) => visible(topic.topic) },
  { header: 'Remote topic', cell: (topic) => visible(topic.remote_topic) },
  { header: 'Partitions', width: 100, numeric: true, cell: (topic) => formatCount(topic.partitions) },
  { header: 'Uncopied', width: 120, numeric: true, cell: (topic) => formatCount(topic.uncopied) },
  { header: 'State', width: 120, cell: (topic) => <State state={topic.mirror_state ?? topic.state} /> },
];

function offsetColumns(nowMs: number): Column<OffsetRow>[] {
  const figure = (header: string, value: (offset: GroupOffset) => number | string | null | undefined) => ({
    header,
    width: 120,
    numeric: true,
    cell: (row: OffsetRow) => value(row.offset) ?? UNKNOWN,
  });
  return [
    { header: 'Group', cell: (row) => visible(row.group.group) },
    { header: 'Partition', cell: (row) => visible(`${row.offset.topic}-${row.offset.partition}`) },
    figure('Source', (offset) => offset.source_offset),
    figure('Target', (offset) => offset.target_offset),
    figure('Committed', (offset) => offset.committed_offset),
    figure('Checkpoint', (offset) => offset.checkpoint?.target_offset),
    figure('Age', (offset) => formatAge(offset.checkpoint?.time_ms, nowMs)),
    { header: 'State', width: 120, cell: (row) => <State state={row.group.state} /> },
  ];
}
