// Leads to the pages of copies from the overview, and from their connectors.

import { useEffect, useState } from 'preact/hooks';
import { api, isUnknownPath } from '../api/client';
import { usePoll } from '../api/hooks';
import type { ConnectorSummary, CopySummary, Health } from '../api/types';
import { Button, Card, type Column, HealthBadge, Status, Table } from '../components';
import { plural } from '../format';
import { href } from '../router';
import { useSession } from '../session/session';
import { visible } from '../visible';
import { describeTopics, worseHealth } from './status';

const RETRY_MS = 1000;
const COLLAPSED_MAX = 5;

const COLUMNS: Column<CopySummary & { health: Health }>[] = [
  {
    header: 'Copy',
    wrap: true,
    cell: ({ name }) => (
      <a class="link" href={href.copy(name)}>
        {visible(name)}
      </a>
    ),
  },
  {
    header: 'Health',
    cell: ({ health, missing_connector }) =>
      missing_connector ? (
        <Status tone="warn" icon="alert">
          Incomplete
        </Status>
      ) : (
        <HealthBadge health={health} plain />
      ),
  },
  { header: 'Topics', cell: (copy) => <span class="muted">{describeTopics(copy)}</span> },
];

function loadCopies(signal: AbortSignal): Promise<CopySummary[]> {
  return api.get<CopySummary[]>('replications', { signal }).catch((error) => {
    if (isUnknownPath(error)) return [];
    throw error;
  });
}

/** The list changes only with the configurations, so it is not polled once it has loaded. */
function useCopies() {
  return usePoll(loadCopies, (copies) => (copies ? null : RETRY_MS), []);
}

export function CopyList({ connectors }: { connectors: ConnectorSummary[] }) {
  const { can } = useSession();
  const { data: copies, reload } = useCopies();
  const [expanded, setExpanded] = useState(false);

  const lastChange = connectors.reduce((time, { changed }) => Math.max(time, changed?.time_ms ?? 0), 0);
  useEffect(() => {
    if (copies) reload();
  }, [connectors.length, lastChange]);
  if (!copies?.length) return null;

  const healths = new Map(connectors.map(({ name, health }) => [name, health]));
  const rows = copies.map((copy) => ({
    ...copy,
    health: worseHealth(healths.get(copy.source), healths.get(copy.sink)),
  }));

  const action = can('edit') && (
    <Button small write href={href.replicate()}>
      Copy a database
    </Button>
  );
  const footer = rows.length > COLLAPSED_MAX && (
    <button type="button" class="link" aria-expanded={expanded} onClick={() => setExpanded(!expanded)}>
      {expanded ? 'Show fewer' : `Show all ${plural(rows.length, 'copy', 'copies')}`}
    </button>
  );
  return (
    <Card title="Database copies" actions={action} footer={footer}>
      <Table
        label="Database copies"
        stacks
        columns={COLUMNS}
        rows={rows.slice(0, expanded ? undefined : COLLAPSED_MAX)}
        rowKey={(copy) => copy.name}
      />
    </Card>
  );
}

/** Links to the copy that a connector belongs to, if any. */
export function CopyLink({ connector }: { connector: string }) {
  const { data: copies } = useCopies();
  const copy = copies?.find(({ source, sink }) => source === connector || sink === connector);
  if (!copy) return null;

  return (
    <a class="link clip copy-link" href={href.copy(copy.name)}>
      Part of the copy {visible(copy.name)}
    </a>
  );
}
