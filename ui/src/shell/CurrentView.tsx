import { ActivityView } from '../activity/ActivityView';
import { Button, Card, Empty, PageHeader } from '../components';
import { ConnectorView } from '../connector/ConnectorView';
import { ConnectorForm } from '../form/ConnectorForm';
import { OverviewView } from '../overview/OverviewView';
import { PluginsView } from '../plugins/PluginsView';
import { PluginView } from '../plugins/PluginView';
import { CopyView } from '../replicate/CopyView';
import { ReplicateView } from '../replicate/ReplicateView';
import { href, type Route, useTitle } from '../router';
import { WorkersView } from '../workers/WorkersView';

function NotFound() {
  useTitle('Page not found');
  return (
    <>
      <PageHeader title="Page not found" />
      <Card>
        <Empty
          icon="search"
          title="There is nothing at this address"
          actions={<Button href={href.overview()}>Show all connectors</Button>}
        />
      </Card>
    </>
  );
}

export function CurrentView({ route }: { route: Route }) {
  switch (route.view) {
    case 'overview':
      return <OverviewView />;
    case 'workers':
      return <WorkersView />;
    case 'activity':
      return <ActivityView />;
    case 'plugins':
      return route.plugin === null ? <PluginsView /> : <PluginView className={route.plugin} />;
    case 'create':
      return <ConnectorForm />;
    case 'replicate':
      return <ReplicateView />;
    case 'copy':
      return <CopyView name={route.name} />;
    case 'edit':
      return <ConnectorForm name={route.name} />;
    case 'connector':
      return <ConnectorView name={route.name} tab={route.tab} />;
    default:
      return <NotFound />;
  }
}
