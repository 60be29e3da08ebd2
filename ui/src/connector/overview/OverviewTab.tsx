import { useEffect } from 'preact/hooks';
import { api, path } from '../../api/client';
import { usePoll } from '../../api/hooks';
import type { HistoryPage } from '../../api/types';
import { useQuery } from '../../router';
import type { ConnectorProps } from '../connector';
import { chartMarks, MARKED_ACTIONS } from '../history/entries';
import { SkipDialog } from '../offsets/dialogs';
import { Charts } from './Charts';
import { CopyTablesDialog } from './CopyTablesDialog';
import { ErrorsCard } from './ErrorsCard';
import { Pipeline } from './Pipeline';
import { ProblemBanner } from './ProblemBanner';
import { ProgressCard } from './ProgressCard';
import { TablesCard } from './TablesCard';
import { TasksCard } from './TasksCard';
import './overview.css';

export function OverviewTab({ connector }: ConnectorProps) {
  const { name, health } = connector;
  const [route, changeRoute] = useQuery();
  const query = { limit: 20, action: MARKED_ACTIONS };
  const history = usePoll(
    (signal) => api.get<HistoryPage>(path`connectors/${name}/history`, { query, signal }),
    30_000,
    [name],
  );
  useEffect(() => {
    if (history.data) history.reload();
  }, [health.summary.changed?.version, health.connector.state_since_ms]);
  const entries = history.data?.entries ?? [];
  return (
    <>
      <ProblemBanner connector={connector} entries={entries} />
      <ProgressCard connector={connector} />
      <TablesCard connector={connector} />
      <Charts connector={connector} marks={chartMarks(entries)} />
      <Pipeline connector={connector} />
      <div class="two">
        <ErrorsCard connector={connector} />
        <TasksCard connector={connector} />
      </div>
      {/* The search restarts the failed tasks, so the dialog has to outlast the problem that links to it. */}
      {route.has('skip') && connector.canEdit && health.summary.type === 'sink' && (
        <SkipDialog connector={connector} onClose={() => changeRoute({ skip: null })} />
      )}
      {connector.canEdit && route.get('copy') === 'all' && (
        <CopyTablesDialog connector={connector} onClose={() => changeRoute({ copy: null })} />
      )}
      {connector.canEdit && route.get('copy') === 'marked' && health.problem?.tables && (
        <CopyTablesDialog
          connector={connector}
          tables={health.problem.tables}
          onClose={() => changeRoute({ copy: null })}
        />
      )}
    </>
  );
}
