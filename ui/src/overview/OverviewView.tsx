import './overview.css';
import { useAction } from '../api/hooks';
import type { ConnectorSummary, Overview } from '../api/types';
import { useCluster } from '../cluster/cluster';
import { Button, Card, ErrorState, Loading, PageHeader } from '../components';
import { plural } from '../format';
import { CopyList } from '../replicate/CopyList';
import { href, useTitle } from '../router';
import { useSession } from '../session/session';
import { ConnectorList } from './ConnectorList';
import { exportConnectors } from './export';
import { useSeries, useSteadyWhilePointing } from './hooks';
import { Panels } from './Panels';
import { ProblemList } from './ProblemList';
import { Welcome } from './Welcome';

function Placeholder() {
  return (
    <>
      <div class="card panels" aria-hidden="true">
        {[0, 1, 2].map((panel) => (
          <Loading key={panel} rows={4} />
        ))}
      </div>
      <Card>
        <Loading rows={10} />
      </Card>
    </>
  );
}

function Dashboard({ overview, connectors }: { overview: Overview; connectors: ConnectorSummary[] }) {
  const { series, watch } = useSeries(connectors.length);
  // A problem that comes or goes moves everything below it, which must not happen while the user aims at something.
  const [problems, pointerHandlers] = useSteadyWhilePointing(overview.problems);
  return (
    <>
      <Panels overview={overview} connectors={connectors} series={series} />
      <div class="stack overview-lists" {...pointerHandlers}>
        {problems.length > 0 && <ProblemList problems={problems} />}
        <CopyList connectors={connectors} />
        <ConnectorList overview={overview} connectors={connectors} series={series} onVisible={watch} />
      </div>
    </>
  );
}

function Content() {
  const { overview, connectors, error, reload } = useCluster();
  if (overview && connectors) {
    return connectors.length > 0 ? (
      <Dashboard overview={overview} connectors={connectors} />
    ) : (
      <Welcome overview={overview} />
    );
  }
  return error ? (
    <Card>
      <ErrorState error={error} onRetry={reload} />
    </Card>
  ) : (
    <Placeholder />
  );
}

export function OverviewView() {
  const { overview, connectors = [] } = useCluster();
  const { can } = useSession();
  const exporting = useAction(() => exportConnectors());
  const failed = overview?.counts.failed;
  useTitle(failed ? `Connectors (${failed} failed)` : 'Connectors');
  const tasks = connectors.reduce((sum, row) => sum + row.tasks.total, 0);
  const actions = (
    <>
      {connectors.length > 0 && (
        <Button busy={exporting.busy} onClick={() => exporting.run()}>
          Export
        </Button>
      )}
      {can('edit') && (
        <Button variant="primary" icon="plus" write href={href.create()}>
          New connector
        </Button>
      )}
    </>
  );
  return (
    <>
      <PageHeader title="Connectors" actions={actions}>
        {connectors.length > 0 && (
          <span class="muted">
            {plural(connectors.length, 'connector')} · {plural(tasks, 'task')}
          </span>
        )}
      </PageHeader>
      <Content />
    </>
  );
}
