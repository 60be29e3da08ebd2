import { useState } from 'preact/hooks';
import { api, path } from '../../api/client';
import { useDebounced, useLoad } from '../../api/hooks';
import type { ReplayRequest, ReplayResponse } from '../../api/types';
import { serverNow } from '../../cluster/cluster';
import { ConfirmDialog, type Effect, Effects, ErrorMessage, Loading, Segmented } from '../../components';
import { plural } from '../../format';
import { href, navigateLater } from '../../router';
import { visible } from '../../visible';
import type { DialogProps } from '../connector';
import { TimeInput, timeOf, timeValue } from '../TimeInput';
import { trialEffect, tryDeadLetters } from './trial';

const SCOPES = [
  { value: 'pending', label: 'Not replayed yet' },
  { value: 'left-out', label: 'Left out earlier' },
  { value: 'since', label: 'Since a time' },
  { value: 'all', label: 'All, even if replayed' },
] as const;

function effectsOf({ records, left_out: leftOut, estimated, topic }: ReplayResponse): Effect[] {
  const count = (records: number) => `${estimated ? 'about ' : ''}${plural(records, 'record')}`;
  const effects: Effect[] = [
    { kind: 'info', icon: 'restart', text: `Replays ${count(records)} from ${visible(topic)}.` },
  ];
  if (leftOut > 0) {
    effects.push({
      kind: 'warn',
      text: `Leaves out ${count(leftOut)}, which you can replay later.`,
    });
  }
  return [
    ...effects,
    { kind: 'warn', text: 'Replayed records arrive late, so they can overwrite newer ones with the same key.' },
    { kind: 'info', text: 'Records that fail again return to the queue.' },
  ];
}

interface Props extends DialogProps {
  /** Whether earlier replays have left records out. */
  hasLeftOut?: boolean;
  onStarted?(): void;
}

export function ReplayDialog({ connector, hasLeftOut, onClose, onStarted }: Props) {
  const { name, health, canSeeRecords } = connector;
  const [scope, setScope] = useState<(typeof SCOPES)[number]['value']>('pending');
  const [time, setTime] = useState(() => timeValue(health.problem?.change?.time_ms ?? serverNow() - 3_600_000));
  const [topic, setTopic] = useState('');
  const [asksForTopic, setAsksForTopic] = useState(false);
  const since = scope === 'since' ? timeOf(time) : undefined;
  const body: ReplayRequest = {
    from: scope === 'all' ? 0 : undefined,
    since,
    left_out: scope === 'left-out' || undefined,
    topic: topic.trim() || undefined,
  };
  const isSettled = useDebounced(JSON.stringify(body), 300) === JSON.stringify(body);
  const isComplete = scope !== 'since' || since !== undefined;

  const url = path`connectors/${name}/dead-letters/replay`;
  const plan = useLoad(
    (signal) => api.post<ReplayResponse>(url, { body, dryRun: true, signal }),
    [JSON.stringify(body), isComplete],
    { enabled: isComplete && isSettled },
  );
  const trial = useLoad((signal) => tryDeadLetters(name, signal), [], { enabled: canSeeRecords });
  // The worker needs a topic for records without context headers, unless the connector has only one.
  if (!asksForTopic && plan.error?.status === 400 && health.summary.type === 'sink') setAsksForTopic(true);

  async function replay(note: string) {
    const navigate = navigateLater();
    await api.post(url, { body, note });
    navigate(href.connector(name, 'dead-letters'));
    onStarted?.();
  }
  const tried = canSeeRecords ? [trialEffect(trial, 'the current converters and transformations')] : [];
  const hasWork = plan.data && (plan.data.records > 0 || plan.data.estimated);
  return (
    <ConfirmDialog
      title="Replay dead letters"
      confirmLabel="Replay"
      disabled={!hasWork}
      withNote
      onConfirm={replay}
      onClose={onClose}
    >
      <div>
        <Segmented
          label="Records to replay"
          value={scope}
          options={SCOPES.filter(({ value }) => hasLeftOut || value !== 'left-out')}
          onChange={setScope}
        />
      </div>
      {scope === 'since' && <TimeInput label="Earliest record timestamp" value={time} onInput={setTime} />}
      {asksForTopic && (
        <label>
          <span class="label">Original topic</span>
          <span class="input">
            <input class="mono" value={topic} onInput={(event) => setTopic(event.currentTarget.value)} />
          </span>
        </label>
      )}
      {plan.data && <Effects effects={[...tried, ...effectsOf(plan.data)]} />}
      {!plan.data && !plan.error && isComplete && <Loading rows={3} />}
      <ErrorMessage message={plan.error?.message} />
    </ConfirmDialog>
  );
}
