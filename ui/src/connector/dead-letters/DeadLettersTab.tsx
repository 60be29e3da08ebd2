import { useEffect, useState } from 'preact/hooks';
import { api, path } from '../../api/client';
import { usePoll } from '../../api/hooks';
import type { DeadLetterCause, DeadLetterSummary } from '../../api/types';
import { Ago, Button, Card, type Column, Empty, ErrorState, Loading, Table } from '../../components';
import { formatCount, plural, simpleClassName } from '../../format';
import { stageName } from '../../records/step-names';
import { href } from '../../router';
import { visible } from '../../visible';
import type { ConnectorProps } from '../connector';
import { causeText } from './causes';
import { DeadLetterRecords } from './DeadLetterRecords';
import { ReplayDialog } from './ReplayDialog';
import { isActive, ReplayProgress } from './ReplayProgress';
import { TrialDialog } from './TrialDialog';
import './dead-letters.css';

/** Each request reads up to 100,000 records of the queue. */
const POLL_MS = 15_000;

const COLUMNS: Column<DeadLetterCause>[] = [
  { header: 'Cause', wrap: true, cell: (cause) => <code>{visible(causeText(cause))}</code> },
  { header: 'Stage', width: 136, cell: (cause) => visible(stageName(cause.stage)) },
  {
    header: 'Plugin',
    width: 210,
    cell: (cause) => <span class="muted">{visible(simpleClassName(cause.class ?? ''))}</span>,
  },
  { header: 'Records', width: 90, numeric: true, cell: (cause) => formatCount(cause.records) },
  {
    header: 'Not replayed',
    width: 110,
    numeric: true,
    cell: ({ not_replayed: count }) => <span class={count ? 'warn' : 'muted'}>{formatCount(count)}</span>,
  },
  {
    header: 'Newest',
    width: 120,
    numeric: true,
    cell: (cause) => (
      <span class="muted">
        <Ago time={cause.newest} />
      </span>
    ),
  },
];

export function DeadLettersTab({ connector }: ConnectorProps) {
  const { name, health } = connector;
  const [dialog, setDialog] = useState<'replay' | 'trial'>();
  const queue = usePoll(
    (signal) => api.get<DeadLetterSummary>(path`connectors/${name}/dead-letters`, { signal }),
    POLL_MS,
    [name, health.summary.changed?.version],
  );
  // The health reports new dead letters sooner than the next poll would. A long queue is too costly to read that often.
  useEffect(() => {
    if (queue.data && !queue.data.estimated) queue.reload();
  }, [health.summary.dead_letters]);
  if (queue.error?.status === 404) return <NoQueue connector={connector} />;
  if (!queue.data)
    return <Card>{queue.error ? <ErrorState error={queue.error} onRetry={queue.reload} /> : <Loading />}</Card>;

  const { topic, records, not_replayed: pending, left_out: leftOut, newest, estimated, causes, replay } = queue.data;
  const about = estimated ? 'about ' : '';
  const leftOutNote = leftOut > 0 ? `, of which ${about}${formatCount(leftOut)} left out by a replay` : '';
  const actions = records > 0 && health.summary.type === 'sink' && (
    <>
      {connector.canSeeRecords && (
        <Button small icon="play" onClick={() => setDialog('trial')}>
          Trial
        </Button>
      )}
      {connector.canEdit && (
        <Button
          small
          write
          variant="primary"
          icon="restart"
          disabled={isActive(replay)}
          onClick={() => setDialog('replay')}
        >
          Replay…
        </Button>
      )}
    </>
  );
  const empty = (
    <Empty icon="check" title="No dead letters">
      Records that this connector rejects will be kept in <b>{visible(topic)}</b>.
    </Empty>
  );
  const footer = queue.error
    ? `These figures are out of date: ${visible(queue.error.message)}`
    : estimated && 'The queue is long, so the causes count only its newest records.';
  const onClose = () => setDialog(undefined);
  return (
    <>
      {replay && <ReplayProgress connector={connector} known={replay} onEnded={queue.reload} />}
      <Card
        title="Dead letters"
        subtitle={
          records > 0 &&
          `${about}${plural(records, 'record')} in ${visible(topic)}, ${about}${formatCount(pending)} not replayed${leftOutNote}`
        }
        actions={actions}
        footer={footer}
      >
        <Table
          label="Causes"
          stacks
          columns={COLUMNS}
          rows={causes}
          rowKey={(_, index) => index}
          minWidth={900}
          empty={empty}
        />
      </Card>
      {records > 0 && (
        <DeadLetterRecords
          key={`${replay?.id} ${isActive(replay)}`}
          connector={connector}
          revision={`${records} ${pending} ${newest}`}
        />
      )}
      {dialog === 'replay' && (
        <ReplayDialog connector={connector} hasLeftOut={leftOut > 0} onClose={onClose} onStarted={queue.reload} />
      )}
      {dialog === 'trial' && <TrialDialog connector={connector} onClose={onClose} />}
    </>
  );
}

function NoQueue({ connector }: ConnectorProps) {
  const edit = connector.canEdit && (
    <Button write icon="edit" href={href.edit(connector.name)}>
      Edit the configuration
    </Button>
  );
  return (
    <Card>
      <Empty icon="topic" title="This connector has no dead letter queue" actions={edit}>
        A dead letter queue keeps bad records in a topic, so that the connector can go on and you can inspect them
        later. To use one, set <code>errors.tolerance=all</code> and <code>errors.deadletterqueue.topic.name</code>.
      </Empty>
    </Card>
  );
}
