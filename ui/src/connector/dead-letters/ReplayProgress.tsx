import { useEffect, useState } from 'preact/hooks';
import { api, path } from '../../api/client';
import { usePoll } from '../../api/hooks';
import type { ReplayState, ReplayStatus } from '../../api/types';
import { Ago, Banner, Button, ConfirmDialog, type IconName, type Tone } from '../../components';
import { formatCount, plural, sentence } from '../../format';
import { visible } from '../../visible';
import type { ConnectorProps } from '../connector';

const STATES: Record<ReplayState, { title: string; tone: Tone; icon: IconName }> = {
  waiting: { title: 'The replay is waiting', tone: 'accent', icon: 'clock' },
  running: { title: 'The replay is running', tone: 'accent', icon: 'restart' },
  completed: { title: 'The replay is complete', tone: 'ok', icon: 'check' },
  failed: { title: 'The replay has failed', tone: 'bad', icon: 'cross' },
  cancelled: { title: 'The replay was cancelled', tone: 'muted', icon: 'stop' },
};

export function isActive(replay: ReplayStatus | null): boolean {
  return replay?.state === 'waiting' || replay?.state === 'running';
}

/** The latest replay. While it is active, this polls its status, which is much cheaper than reading the queue. */
export function ReplayProgress({
  connector,
  known,
  onEnded,
}: ConnectorProps & { known: ReplayStatus; onEnded(): void }) {
  const url = path`connectors/${connector.name}/dead-letters/replay`;
  const polled = usePoll((signal) => api.get<ReplayStatus>(url, { signal }), 1000, [known.id], {
    enabled: isActive(known),
  });
  const replay = (isActive(known) && polled.data) || known;
  const [isCancelling, setCancelling] = useState(false);
  useEffect(() => {
    if (isActive(known) && !isActive(replay)) onEnded();
  }, [replay.state]);

  const { title, tone, icon } = STATES[replay.state];
  const done = replay.written + replay.rejected + replay.duplicates;
  const counts = [
    `${formatCount(replay.written)} written`,
    `${formatCount(replay.rejected)} rejected again`,
    ...(replay.duplicates > 0 ? [`${plural(replay.duplicates, 'duplicate')} passed over`] : []),
  ];
  const cancel = isActive(replay) && connector.canEdit && (
    <Button write onClick={() => setCancelling(true)}>
      Cancel replay…
    </Button>
  );
  return (
    <section aria-label="Replay">
      <Banner
        tone={tone === 'ok' && replay.rejected > 0 ? 'warn' : tone}
        icon={icon}
        title={<span role="status">{title}</span>}
        actions={cancel}
      >
        {formatCount(done)} of {plural(replay.records, 'record')}: {counts.join(', ')}. Requested{' '}
        <Ago time={replay.requested_ms} />. {replay.reason && visible(sentence(replay.reason))}
        {isActive(replay) && (
          <progress
            class="banner-progress"
            aria-label="Replayed records"
            max={Math.max(replay.records, done, 1)}
            value={done}
          />
        )}
      </Banner>
      {isCancelling && (
        <ConfirmDialog
          title="Cancel the replay?"
          confirmLabel="End the replay"
          effects={[
            { kind: 'info', text: 'Records that were written stay written. The next replay resumes after them.' },
          ]}
          onConfirm={() => api.delete(url).then(onEnded)}
          onClose={() => setCancelling(false)}
        />
      )}
    </section>
  );
}
