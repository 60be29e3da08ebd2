import { useState } from 'preact/hooks';
import type { HistoryEntry, PrecedingChange, Problem } from '../../api/types';
import { serverNow, useCluster } from '../../cluster/cluster';
import { Banner, Button, HEALTH } from '../../components';
import { formatAge, formatCause, formatDuration } from '../../format';
import { useProblemRequest } from '../../overview/ProblemList';
import { actionFor, alternativesFor, authorOf, describeRecord } from '../../overview/problems';
import { href } from '../../router';
import { useSession } from '../../session/session';
import { visible } from '../../visible';
import { RestartDialog } from '../Actions';
import type { ConnectorProps } from '../connector';
import { formatWhen, isCreation } from '../history/entries';
import { TraceDialog } from './TasksCard';

interface ProblemBannerProps extends ConnectorProps {
  entries: HistoryEntry[];
  /** Identifies the connector on a page that shows several. */
  subject?: string;
}

/** Says what is wrong and what changed just before, and offers the next step. */
export function ProblemBanner({ connector, entries, subject }: ProblemBannerProps) {
  const { summary, problem } = connector.health;
  const { overview } = useCluster();
  const [dialog, setDialog] = useState<'restart' | 'trace'>();
  // During an outage, the page's own banner gives the same cause.
  if (!problem || (problem.health === 'unknown' && overview?.kafka_outage)) return null;

  const failed = [connector.health.connector, ...connector.health.tasks].find((unit) => unit.trace);
  const change = problem.change && !isCreation(entries, problem.change.version) ? problem.change : undefined;
  const actions = (
    <>
      {failed && <Button onClick={() => setDialog('trace')}>Show trace</Button>}
      <NextSteps connector={connector} problem={problem} change={change} onRestart={() => setDialog('restart')} />
    </>
  );
  // A paused connector can be at risk, and its own reason then need not be about that.
  const cause = (problem.health === summary.health && summary.reason) || problem.cause;
  const { tone, icon } = HEALTH[problem.health];
  const prefix = subject ? `${subject}: ` : '';
  const onClose = () => setDialog(undefined);
  return (
    <section aria-label={`${prefix}Problem`}>
      <Banner tone={tone} icon={icon} title={prefix + visible(formatCause(cause))} actions={actions}>
        <Circumstances connector={connector} problem={problem} change={change} />
      </Banner>
      {dialog === 'restart' && <RestartDialog connector={connector} onClose={onClose} />}
      {dialog === 'trace' && failed && <TraceDialog connector={connector} unit={failed} onClose={onClose} />}
    </section>
  );
}

interface ProblemProps extends ConnectorProps {
  problem: Problem;
  /** The change that preceded the problem, unless it has created the connector. */
  change: PrecedingChange | undefined;
}

function NextSteps({ connector: { name }, problem, change, onRestart }: ProblemProps & { onRestart(): void }) {
  const { can } = useSession();
  const request = useProblemRequest([name]);
  const own = { ...problem, connectors: [name], change };
  const main = actionFor(own, can);
  const changeHref = change && href.connector(name, 'history', { version: change.version });
  return (
    <>
      {changeHref && changeHref !== main.href && <Button href={changeHref}>See what changed</Button>}
      {alternativesFor(own, can).map((other) => (
        <Button key={other.label} write href={other.href}>
          <span class="clip">{visible(other.label)}</span>
        </Button>
      ))}
      {main.request === 'restartFailed' ? (
        <Button write variant="primary" icon="restart" onClick={onRestart}>
          Restart what has failed…
        </Button>
      ) : (
        main.href !== href.connector(name) && (
          <Button
            write={main.isFix}
            variant={main.isFix ? 'primary' : undefined}
            href={main.href}
            busy={request.busy}
            onClick={() => main.request && request.run(main.request)}
          >
            <span class="clip">{visible(main.label)}</span>
          </Button>
        )
      )}
    </>
  );
}

function Circumstances({ connector, problem, change }: ProblemProps) {
  const { health, since_ms: since, next_restart_ms: restart, record } = problem;
  const hasQueue = connector.health.summary.dead_letters !== undefined;
  const now = serverNow();
  return (
    <>
      {record && `The record is at ${visible(describeRecord(record))}. `}
      {since !== undefined && `This began ${formatWhen(since, now)}`}
      {since !== undefined && change && (
        <>
          , {formatDuration(since - change.time_ms)} after <b>{visible(authorOf(change))}</b> saved version{' '}
          {change.version}
        </>
      )}
      {since !== undefined && '. '}
      {restart !== undefined && `The next automatic restart is in ${formatAge(now, restart)}. `}
      {health === 'dead_letters' && hasQueue && 'Rejected records are kept in the dead letter queue.'}
      {health === 'dropping_records' && 'Rejected records are dropped, and cannot be replayed.'}
    </>
  );
}
