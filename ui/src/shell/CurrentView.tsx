import { Button, Card, Empty, PageHeader } from '../components';
import { href, type Route, useTitle } from '../router';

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
    default:
      return <NotFound />;
  }
}
