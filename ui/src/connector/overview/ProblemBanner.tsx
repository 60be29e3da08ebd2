import { useState } from 'preact/hooks';
import type { HistoryEntry, Problem } from '../../api/types';
import { serverNow, useCluster } from '../../cluster/cluster';
import { Banner, Button, HEALTH } from '../../components';
import { formatAge, formatCause, formatDuration } from '../../format';
import { authorOf } from '../../overview/problems';
import { href } from '../../router';
import { visible } from '../../visible';
import { RestartDialog } from '../Actions';
import type { ConnectorProps } from '../connector';
import { formatWhen, previousVersion } from '../history/entries';
import { TraceDialog } from './TasksCard';

/** Says what is wrong and what changed just before, and offers the next step. */
export function ProblemBanner({ connector, entries }: ConnectorProps & { entries: HistoryEntry[] }) {
  const { name, health } = connector;
  const { problem } = health;
  const { overview } = useCluster();
  const [dialog, setDialog] = useState<'restart' | 'trace'>();
  // During an outage, the page's own banner gives the same cause.
  if (!problem || (problem.health === 'unknown' && overview?.kafka_outage)) return null;

  const failed = [health.connector, ...health.tasks].find((unit) => unit.trace);
  const change = problem.action === 'show_change' ? problem.change : undefined;
  const previous = change && previousVersion(entries, change.version);
  const actions = (
    <>
      {failed && <Button onClick={() => setDialog('trace')}>Show trace</Button>}
      {change && <Button href={href.connector(name, 'history', { version: change.version })}>See what changed</Button>}
      {change && previous && connector.canEdit && (
        <Button
          write
          variant="primary"
          icon="undo"
          href={href.connector(name, 'history', { version: change.version, rollback: true })}
        >
          Roll back to version {previous}…
        </Button>
      )}
      {problem.action === 'restart_failed' && connector.canOperate && (
        <Button write variant="primary" icon="restart" onClick={() => setDialog('restart')}>
          Restart what has failed…
        </Button>
      )}
      {problem.action === 'show_logs' && <Button href={href.connector(name, 'logs')}>Show logs</Button>}
      {problem.action === 'show_dead_letters' && (
        <Button href={href.connector(name, 'dead-letters')}>Show dead letters</Button>
      )}
    </>
  );
  const { tone, icon } = HEALTH[problem.health];
  const onClose = () => setDialog(undefined);
  return (
    <section aria-label="Problem">
      <Banner
        tone={tone}
        icon={icon}
        title={visible(formatCause(health.summary.reason ?? problem.cause))}
        actions={actions}
      >
        <Circumstances problem={problem} hasQueue={health.summary.dead_letters !== undefined} />
      </Banner>
      {dialog === 'restart' && <RestartDialog connector={connector} onClose={onClose} />}
      {dialog === 'trace' && failed && <TraceDialog connector={connector} unit={failed} onClose={onClose} />}
    </section>
  );
}

function Circumstances({ problem, hasQueue }: { problem: Problem; hasQueue: boolean }) {
  const { since_ms: since, next_restart_ms: restart, change } = problem;
  const now = serverNow();
  return (
    <>
      {since !== undefined && `This began ${formatWhen(since, now)}`}
      {since !== undefined && change && (
        <>
          , {formatDuration(since - change.time_ms)} after <b>{visible(authorOf(change))}</b> saved version{' '}
          {change.version}
        </>
      )}
      {since !== undefined && '. '}
      {restart !== undefined && `The next automatic restart is in ${formatAge(now, restart)}. `}
      {problem.health === 'dead_letters' && hasQueue && 'Rejected records are kept in the dead letter queue.'}
    </>
  );
}
