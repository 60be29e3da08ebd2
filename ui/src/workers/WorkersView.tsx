import './workers.css';
import { useState } from 'preact/hooks';
import { api, path } from '../api/client';
import type { Overview, WorkerSummary } from '../api/types';
import { useCluster } from '../cluster/cluster';
import {
  Button,
  Card,
  type Column,
  ConfirmDialog,
  type Effect,
  Loaded,
  PageHeader,
  Status,
  Table,
  Tag,
  toast,
} from '../components';
import { formatBytes, formatCount, plural, sentence } from '../format';
import { useTitle } from '../router';
import { useSession } from '../session/session';
import { visible } from '../visible';
import { Checks } from './Checks';
import { LoadBar } from './LoadBar';
import { LogLevels } from './LogLevels';
import { workerStatus } from './status';

function EvictDialog({ worker, onClose }: { worker: WorkerSummary; onClose(): void }) {
  const { reload } = useCluster();
  const effects: Effect[] = [
    {
      kind: 'info',
      text: `The other workers take over its ${plural(worker.tasks, 'task')}, from the committed offsets.`,
    },
    {
      kind: 'warn',
      text: 'Evict only a worker that is stuck and that you cannot stop. A live worker stops its tasks, and joins again after one second.',
    },
  ];
  async function evict() {
    await api.post(path`cluster/members/${worker.worker_id}/evict`);
    toast(`Evicted ${worker.worker_id}.`);
    reload();
  }
  return (
    <ConfirmDialog
      title={`Evict ${worker.worker_id}?`}
      confirmLabel="Evict"
      danger
      effects={effects}
      onConfirm={evict}
      onClose={onClose}
    />
  );
}

function StatusCell({ worker, overview }: { worker: WorkerSummary; overview: Overview }) {
  const { label, tone, icon, detail } = workerStatus(worker, overview);
  return (
    <>
      <Status tone={tone} icon={icon}>
        {label}
      </Status>
      {detail && <p class="worker-detail muted">{visible(sentence(detail))}</p>}
    </>
  );
}

function WorkerTable({ overview }: { overview: Overview }) {
  const { can } = useSession();
  const [evicting, setEvicting] = useState<WorkerSummary | null>(null);
  const { workers } = overview;
  const isSelf = (worker: WorkerSummary) => worker.worker_id === overview.worker_id;
  const columns: Column<WorkerSummary>[] = [
    {
      header: 'Worker',
      cell: (worker) => (
        <span class="row">
          <b class="clip">{worker.worker_id}</b>
          {isSelf(worker) && <Tag>serves this page</Tag>}
        </span>
      ),
    },
    { header: 'Status', wrap: true, cell: (worker) => <StatusCell worker={worker} overview={overview} /> },
    {
      header: 'Tasks',
      width: 220,
      numeric: true,
      cell: (worker) => (
        <span class="worker-load">
          <LoadBar worker={worker} workers={workers} />
          {formatCount(worker.tasks)}
        </span>
      ),
    },
    { header: 'Memory', width: 110, numeric: true, cell: (worker) => formatBytes(worker.memory_bytes) },
    { header: 'Version', width: 110, numeric: true, cell: (worker) => worker.version },
  ];
  if (can('admin') && workers.length > 1) {
    const evict = (worker: WorkerSummary) => (
      <Button small write label={`Evict ${worker.worker_id}`} onClick={() => setEvicting(worker)}>
        Evict…
      </Button>
    );
    columns.push({ header: '', width: 110, numeric: true, cell: (worker) => !isSelf(worker) && evict(worker) });
  }
  return (
    <>
      <Table
        label="Workers"
        columns={columns}
        rows={workers}
        rowKey={(worker) => worker.worker_id}
        minWidth={1000}
        stacks
        empty="No worker has joined the cluster yet."
      />
      {evicting && <EvictDialog worker={evicting} onClose={() => setEvicting(null)} />}
    </>
  );
}

export function WorkersView() {
  useTitle('Workers');
  const { overview, error, reload } = useCluster();
  const { can } = useSession();
  const tasks = overview?.workers.reduce((sum, worker) => sum + worker.tasks, 0) ?? 0;
  return (
    <>
      <PageHeader title="Workers">
        {overview && (
          <span class="muted">{`${plural(overview.workers.length, 'worker')} · ${plural(tasks, 'task')}`}</span>
        )}
      </PageHeader>
      <Card>
        <Loaded resource={{ data: overview, error, reload }}>{(data) => <WorkerTable overview={data} />}</Loaded>
      </Card>
      <div class={can('admin') ? 'two workers-details' : undefined}>
        <Checks />
        {can('admin') && <LogLevels />}
      </div>
    </>
  );
}
