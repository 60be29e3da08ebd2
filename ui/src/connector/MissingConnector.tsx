import { api, path } from '../api/client';
import { useLoad } from '../api/hooks';
import type { HistoryPage } from '../api/types';
import { Ago, Banner, Button, Card, Empty, ErrorState, Loading, PageHeader, Tag } from '../components';
import { href } from '../router';
import { visible } from '../visible';
import { VERSION_ACTIONS } from './history/entries';
import { HistoryTab } from './history/HistoryTab';

interface Props {
  name: string;
  crumbs: { label: string; href: string }[];
  onRestored(): void;
}

/** A connector that was deleted, or never existed. A deleted one can be restored from its history. */
export function MissingConnector({ name, crumbs, onRestored }: Props) {
  const query = { limit: 1, action: VERSION_ACTIONS };
  const history = useLoad(
    (signal) => api.get<HistoryPage>(path`connectors/${name}/history`, { query, signal }),
    [name],
  );
  const last = history.data?.entries[0];
  if (!last) {
    return (
      <>
        <PageHeader title={name} crumbs={crumbs} />
        <Card>
          {history.data || history.error?.status === 404 ? (
            <Empty
              icon="search"
              title="This connector does not exist"
              actions={<Button href={href.overview()}>Show all connectors</Button>}
            >
              The history has no record of it either. Check the name in the address.
            </Empty>
          ) : history.error ? (
            <ErrorState error={history.error} onRetry={history.reload} />
          ) : (
            <Loading />
          )}
        </Card>
      </>
    );
  }
  return (
    <>
      <PageHeader title={name} crumbs={crumbs}>
        <Tag icon="trash">Deleted</Tag>
      </PageHeader>
      <Banner tone="muted" icon="trash" title="This connector was deleted">
        {last.action === 'deleted' && (
          <>
            {last.user ? <b>{visible(last.user)}</b> : 'Someone'} deleted it <Ago time={last.time} />.{' '}
          </>
        )}
        Its history, offsets and savepoints are kept, so it can be restored.
      </Banner>
      <HistoryTab name={name} connector={null} onChanged={onRestored} />
    </>
  );
}
