import { api, path } from '../api/client';
import { usePoll } from '../api/hooks';
import type { ConnectorHealth } from '../api/types';
import { useCluster } from '../cluster/cluster';
import { Banner, Card, ErrorState, HEALTH, HealthBadge, Loading, PageHeader, Tabs, Tag } from '../components';
import { formatCause, formatCount, formatTime, pluginLabel, plural } from '../format';
import { CopyLink } from '../replicate/CopyList';
import { type ConnectorTab, href, useTitle } from '../router';
import { CONNECTOR_TABS } from '../routes';
import { useSession } from '../session/session';
import { visible } from '../visible';
import { Actions } from './Actions';
import { ConfigurationTab } from './ConfigurationTab';
import { type ConnectorProps, toConnector } from './connector';
import { DeadLettersTab } from './dead-letters/DeadLettersTab';
import { HistoryTab } from './history/HistoryTab';
import { LogsTab } from './logs/LogsTab';
import { MissingConnector } from './MissingConnector';
import { isMirrorSource, MigrationTab } from './migration/MigrationTab';
import { OffsetsTab } from './offsets/OffsetsTab';
import { OverviewTab } from './overview/OverviewTab';
import './connector.css';

const POLL_MS = 2000;
const CRUMBS = [{ label: 'Connectors', href: href.overview() }];

const TAB_LABELS: Record<ConnectorTab, string> = {
  overview: 'Overview',
  migration: 'Migration',
  'dead-letters': 'Dead letters',
  logs: 'Logs',
  offsets: 'Offsets',
  configuration: 'Configuration',
  history: 'History',
};

export function ConnectorView({ name, tab }: { name: string; tab: ConnectorTab }) {
  useTitle(tab === 'overview' ? visible(name) : `${TAB_LABELS[tab]} · ${visible(name)}`);
  const session = useSession();
  const cluster = useCluster();
  const health = usePoll((signal) => api.get<ConnectorHealth>(path`connectors/${name}/health`, { signal }), POLL_MS, [
    name,
  ]);
  const reload = () => {
    health.reload();
    cluster.reload();
  };

  if (health.error?.status === 404) return <MissingConnector name={name} crumbs={CRUMBS} onRestored={reload} />;
  if (!health.data || health.error?.status === 403) {
    return (
      <>
        <PageHeader title={name} crumbs={CRUMBS} />
        <Card>{health.error ? <ErrorState error={health.error} onRetry={reload} /> : <Loading rows={8} />}</Card>
      </>
    );
  }
  const connector = toConnector(health.data, session, reload);
  return (
    <>
      <Header connector={connector} tab={tab} />
      {health.error && !cluster.error && (
        <Banner tone="warn" title={`This is the state at ${formatTime(health.data.time_ms)}`}>
          {visible(health.error.message)}
        </Banner>
      )}
      <CurrentTab connector={connector} tab={tab} />
    </>
  );
}

function Header({ connector, tab }: ConnectorProps & { tab: ConnectorTab }) {
  const { summary, problem } = connector.health;
  const hasBanner = tab === 'overview' && problem?.health === summary.health;
  const facts = [
    `${visible(pluginLabel(summary.class))} ${summary.type === 'unknown' ? 'connector' : summary.type}`,
    summary.tasks.total ? `${summary.tasks.running} of ${plural(summary.tasks.total, 'task')} running` : 'no tasks',
    ...(summary.changed ? [`version ${summary.changed.version}`] : []),
  ];
  const deadLetters = summary.dead_letters ? <Tag tone="warn">{formatCount(summary.dead_letters)}</Tag> : undefined;
  const available = CONNECTOR_TABS.filter((each) => each !== 'migration' || isMirrorSource(summary.class));
  const tabs = available.map((each) => ({
    label: TAB_LABELS[each],
    href: href.connector(connector.name, each),
    current: each === tab,
    badge: each === 'dead-letters' ? deadLetters : undefined,
  }));
  return (
    <>
      <PageHeader title={connector.name} crumbs={CRUMBS} actions={<Actions connector={connector} />}>
        <span class="row" role="status" aria-label="Health">
          <HealthBadge health={summary.health} />
        </span>
        <span class="muted">{facts.join(' · ')}</span>
        <CopyLink connector={connector.name} />
        {!hasBanner && summary.reason && (
          <a class={`clip header-reason ${HEALTH[summary.health].tone}`} href={href.connector(connector.name)}>
            {visible(formatCause(summary.reason))}
          </a>
        )}
      </PageHeader>
      <Tabs label="Connector" tabs={tabs} />
    </>
  );
}

function CurrentTab({ connector, tab }: ConnectorProps & { tab: ConnectorTab }) {
  switch (tab) {
    case 'overview':
      return <OverviewTab connector={connector} />;
    case 'migration':
      return <MigrationTab connector={connector} />;
    case 'dead-letters':
      return <DeadLettersTab connector={connector} />;
    case 'logs':
      return <LogsTab connector={connector} />;
    case 'offsets':
      return <OffsetsTab connector={connector} />;
    case 'configuration':
      return <ConfigurationTab connector={connector} />;
    case 'history':
      return <HistoryTab name={connector.name} connector={connector} onChanged={connector.reload} />;
  }
}
