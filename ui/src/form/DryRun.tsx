import { useState } from 'preact/hooks';
import { useLoad } from '../api/hooks';
import type { TrialInput, TrialRequest, TrialResponse } from '../api/types';
import { Button, type Effect, Effects, ErrorMessage, Select } from '../components';
import { plural } from '../format';
import { TraceView } from '../records/TraceView';
import { finalStep, isRejected } from '../records/trace';
import { useSession } from '../session/session';
import type { Draft } from './draft';
import { runTrial } from './requests';
import { pastedRecords } from './samples';
import type { Editor } from './use-editor';

const SAMPLE_COUNT = 20;

type Origin = TrialInput | 'pasted';

const ORIGINS: Record<Origin, { label: string; noun: string; none: string }> = {
  topic: { label: 'Newest records in the topics', noun: 'recent record', none: 'The topics have no records.' },
  tap: { label: 'Live samples', noun: 'live sample', none: 'No record has passed through the running tasks.' },
  'dead-letters': { label: 'Newest dead letters', noun: 'dead letter', none: 'There are no dead letters.' },
  pasted: { label: 'Pasted records', noun: 'pasted record', none: 'Paste at least one record.' },
};

function availableOrigins({ connector, type }: Editor): Origin[] {
  return [
    ...(type === 'sink' ? (['topic'] as const) : []),
    ...(connector ? (['tap'] as const) : []),
    ...(connector?.config.get('errors.deadletterqueue.topic.name') ? (['dead-letters'] as const) : []),
    'pasted',
  ];
}

interface Run {
  origin: Origin;
  draft: Draft;
  input: TrialRequest;
}

/** Runs only on request, because the history records every look at records, and transformations really run. */
export function DryRun({ editor }: { editor: Editor }) {
  const { canSeeRecords } = useSession();
  const origins = availableOrigins(editor);
  const [origin, setOrigin] = useState(origins[0] ?? 'pasted');
  const [pasted, setPasted] = useState('');
  const [run, setRun] = useState<Run>();
  const trial = useLoad(async (signal) => run && runTrial(editor.connector, run.draft, run.input, signal), [run]);
  const name = editor.connector?.name ?? editor.sendable.get('name');
  const start = () => {
    const draft = editor.sendable;
    // Without `from`, a source that has no live samples falls back to the records in its topics.
    const from = origin === 'pasted' || (origin === 'tap' && editor.type === 'source') ? undefined : origin;
    const input = origin === 'pasted' ? { records: pastedRecords(pasted, draft) } : { from, limit: SAMPLE_COUNT };
    setRun({ origin, draft, input });
  };
  if (name !== undefined && !canSeeRecords(name)) return null;
  return (
    <section class="dry-run" aria-label="Trial">
      <h3>
        Trial <span class="muted">{name === undefined ? 'needs a name for the connector' : 'writes nothing'}</span>
      </h3>
      <div class="row">
        <Select
          label="Sample records"
          value={origin}
          options={origins.map((value) => ({ value, label: ORIGINS[value].label }))}
          onChange={setOrigin}
        />
        <Button
          small
          icon="play"
          busy={run !== undefined && !trial.data && !trial.error}
          disabled={name === undefined || (origin === 'pasted' && pasted.trim() === '')}
          onClick={start}
        >
          Run
        </Button>
      </div>
      {origin === 'pasted' && (
        <span class="input">
          <textarea
            class="mono"
            aria-label="Records to try"
            placeholder="One value per line, or the output of topics tail --json"
            rows={3}
            spellcheck={false}
            value={pasted}
            onInput={(event) => setPasted(event.currentTarget.value)}
          />
        </span>
      )}
      {editor.type === 'sink' && (
        <p class="help">
          It covers the converters and transformations, but not the target. Test the connection to check that.
        </p>
      )}
      <ErrorMessage message={trial.error?.message} />
      {run && trial.data && <Results trial={trial.data} origin={run.origin} isStale={run.draft !== editor.sendable} />}
    </section>
  );
}

function summarize({ results, missing, note, warnings }: TrialResponse, origin: Origin, isStale: boolean): Effect[] {
  const count = (outcome?: string) => results.filter((trace) => finalStep(trace)?.outcome === outcome).length;
  const [passed, filtered, rejected] = [count(), count('filtered'), count('rejected')];
  const { noun, none } = ORIGINS[note ? 'topic' : origin];
  const effects: Effect[] = [];
  const add = (kind: Effect['kind'], text: Effect['text']) => effects.push({ kind, text });
  if (isStale) add('warn', 'The settings have changed since this run.');
  if (missing.length > 0) add('warn', `${plural(missing.length, 'worker')} did not send samples.`);
  for (const { setting, message } of warnings ?? []) add('warn', setting ? `${setting}: ${message}` : message);
  const share = (part: number, outcome: string) => (
    <>
      <b>
        {part} of {results.length}
      </b>{' '}
      {results.length === 1 ? noun : `${noun}s`} {outcome}
    </>
  );
  if (note || results.length === 0) add('info', note ?? none);
  if (passed > 0) add('ok', share(passed, 'passed'));
  if (filtered > 0) add('info', share(filtered, 'filtered out'));
  if (rejected > 0) add('bad', share(rejected, 'rejected'));
  return effects;
}

function Results({ trial, origin, isStale }: { trial: TrialResponse; origin: Origin; isStale: boolean }) {
  const { results } = trial;
  const [index, setIndex] = useState(Math.max(results.findIndex(isRejected), 0));
  const trace = results[index];
  const turn = (by: number) => setIndex((index + by + results.length) % results.length);
  return (
    <>
      <div class="row dry-run-summary">
        <div role="status">
          <Effects effects={summarize(trial, origin, isStale)} />
        </div>
        {results.length > 1 && (
          <span class="row push muted pager">
            <Button variant="quiet" class="tiny" icon="left" label="Previous record" onClick={() => turn(-1)} />
            {index + 1} of {results.length}
            <Button variant="quiet" class="tiny" icon="right" label="Next record" onClick={() => turn(1)} />
          </span>
        )}
      </div>
      {trace && <TraceView trace={trace} />}
    </>
  );
}
