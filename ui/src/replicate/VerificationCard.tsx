// Starts a verification of a copy, shows its progress and its result, and repairs what differs.

import { useEffect, useState } from 'preact/hooks';
import { api, path, toApiError } from '../api/client';
import { useAction, usePoll } from '../api/hooks';
import type { RepairRequest, TableList, Verification, VerificationRequest } from '../api/types';
import { Ago, Banner, Button, Card, ConfirmDialog, type Effect, ErrorMessage, toast } from '../components';
import { formatCount, listNames, plural, sentence } from '../format';
import { visible } from '../visible';
import type { CopyProps } from './copy';
import { LongEffects } from './LongEffects';
import { describeTable, tablesWith, verdictOf } from './status';

const RUNNING_POLL_MS = 1000;
const IDLE_POLL_MS = 15_000;

function loadLatest(url: string, signal: AbortSignal): Promise<Verification | null> {
  return api.get<Verification>(url, { signal }).catch((error) => {
    if (toApiError(error).status === 404) return null;
    throw error;
  });
}

/** Returns the tables that an earlier verification has marked. A worker forgets its rows when it restarts. */
async function loadMarked(sink: string, signal: AbortSignal): Promise<string[]> {
  const { tables } = await api.get<TableList>(path`connectors/${sink}/tables`, { signal });

  return tables.filter(({ marks }) => marks.some(({ cause }) => cause === 'verification')).map(({ name }) => name);
}

export function VerificationCard({ copy }: CopyProps) {
  const url = path`connectors/${copy.sink.name}/verification`;
  const {
    data: latest,
    error,
    reload,
  } = usePoll<Verification | null>(
    (signal) => loadLatest(url, signal),
    (loaded) => (loaded?.state === 'running' ? RUNNING_POLL_MS : IDLE_POLL_MS),
    [url],
  );

  const start = useAction((body: VerificationRequest) => api.post(url, { body }).finally(reload));
  const cancel = useAction(() => api.delete(url).finally(reload));
  const [repairing, setRepairing] = useState<Verification>();

  const sink = copy.sink.name;
  const { data: marked = [] } = usePoll((signal) => loadMarked(sink, signal), IDLE_POLL_MS, [sink, latest?.state]);

  const isRunning = latest?.state === 'running';
  const differs = latest && !isRunning && tablesWith(latest, 'differs').length > 0;
  const canRepair = copy.canEdit && !isRunning && (differs || marked.length > 0);

  // A repair needs the rows that differ, so marked tables are verified again first.
  const [replaced, setReplaced] = useState<{ id?: string }>();
  useEffect(() => {
    if (!replaced || !latest || latest.id === replaced.id || isRunning) return;

    setReplaced(undefined);
    if (differs) setRepairing(latest);
  }, [replaced, latest]);

  function offerRepair() {
    if (differs) return setRepairing(latest);

    setReplaced({ id: latest?.id });
    return start.run({ tables: marked });
  }

  async function repair(body: RepairRequest, tables: string[], note: string) {
    await api.post(`${url}/repair`, { body, note }).finally(reload);
    toast('Requested the repair.');

    await start.run({ tables });
  }

  const actions = copy.canOperate && (
    <>
      {canRepair && (
        <Button small write variant="primary" busy={start.busy} onClick={offerRepair}>
          Repair…
        </Button>
      )}
      {isRunning && (
        <Button small write busy={cancel.busy} onClick={() => cancel.run()}>
          Cancel
        </Button>
      )}
      <Button small write icon="check" busy={start.busy || isRunning} onClick={() => start.run({})}>
        Verify
      </Button>
    </>
  );
  return (
    <Card title="Verification" subtitle="compares the rows in both databases" actions={actions}>
      <div class="stack card-note">
        <span class="sr" role="status">
          {latest && verdictOf(latest).title}
        </span>
        {latest && <Result key={latest.id} verification={latest} />}
        {latest === null && (
          <p class="muted">None was started recently. The table list has earlier and scheduled results.</p>
        )}
        <ErrorMessage message={error?.message} />
      </div>
      {repairing && <RepairDialog verification={repairing} onRepair={repair} onClose={() => setRepairing(undefined)} />}
    </Card>
  );
}

function findingsOf(verification: Verification): Effect[] {
  const tables = (['differs', 'skipped', 'equal'] as const).flatMap((outcome) => tablesWith(verification, outcome));

  return tables.flatMap((table) => {
    const lines = describeTable(table);
    if (lines.length === 0) return [];

    const text = (
      <>
        <b>{visible(table.name)}</b>
        <span class="lines">{lines.map((line) => `\n${visible(line)}`).join('')}</span>
      </>
    );
    return { kind: table.outcome === 'equal' ? 'info' : 'warn', text };
  });
}

function Result({ verification }: { verification: Verification }) {
  const { state, tables, started_ms, activity, error } = verification;
  const done = tables.length - tablesWith(verification, 'pending').length;
  const findings = findingsOf(verification);

  return (
    <>
      <Banner {...verdictOf(verification)}>
        Started <Ago time={started_ms} />.{' '}
        {done < tables.length && `Compared ${formatCount(done)} of ${plural(tables.length, 'table')}. `}
        {visible(sentence(error ?? activity ?? ''))}
        {state === 'running' && (
          <progress class="banner-progress" aria-label="Compared tables" max={tables.length || 1} value={done} />
        )}
      </Banner>
      {findings.length > 0 && <LongEffects effects={findings} />}
    </>
  );
}

interface RepairDialogProps {
  verification: Verification;
  onRepair(body: RepairRequest, tables: string[], note: string): Promise<void>;
  onClose(): void;
}

function RepairDialog({ verification, onRepair, onClose }: RepairDialogProps) {
  const tables = tablesWith(verification, 'differs').map((table) => table.name);
  const effects: Effect[] = [
    { kind: 'warn', text: 'Overwrites the rows that differ in the target, and deletes those that the source lacks.' },
    { kind: 'warn', text: 'Every consumer of the topics receives these rows again.' },
    { kind: 'info', text: 'A table without a key, or with very many differences, is copied again in full.' },
    { kind: 'info', text: 'The repaired tables are then verified again.' },
  ];

  return (
    <ConfirmDialog
      title={`Repair ${listNames(tables)}?`}
      confirmLabel="Repair"
      effects={effects}
      withNote
      onConfirm={(note) => onRepair({ id: verification.id }, tables, note)}
      onClose={onClose}
    />
  );
}
