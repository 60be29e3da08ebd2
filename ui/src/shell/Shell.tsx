import type { ComponentChildren } from 'preact';
import { useEffect, useErrorBoundary, useLayoutEffect, useRef, useState } from 'preact/hooks';
import { errorMessage } from '../api/client';
import { useClusterPolling } from '../cluster/cluster';
import { Button, Card, Empty } from '../components';
import { type Route, useRoute } from '../router';
import { ClusterBanners } from './ClusterBanners';
import { CurrentView } from './CurrentView';
import { Palette } from './Palette';
import { TopBar } from './TopBar';

/** The views that need all connectors. The form suggests their topics. */
const VIEWS_WITH_ROWS: Route['view'][] = ['overview', 'create', 'edit'];

/** Identifies a page. The tabs of one connector are the same page. */
function pageOf(route: Route): string {
  return `${route.view}/${'name' in route ? route.name : 'plugin' in route ? route.plugin : ''}`;
}

/** Keeps the navigation usable if a view throws an exception. */
function ErrorBoundary({ route, children }: { route: Route; children: ComponentChildren }) {
  const [error, reset] = useErrorBoundary((thrown) => console.error(thrown));
  // Going back to another tab of the same connector must not keep the error.
  useEffect(() => {
    if (error) reset();
  }, [route]);
  if (!error) return <>{children}</>;
  return (
    <Card>
      <Empty icon="alert" title="This view could not be shown" actions={<Button onClick={reset}>Try again</Button>}>
        {errorMessage(error)}
      </Empty>
    </Card>
  );
}

export function Shell() {
  const route = useRoute();
  const page = pageOf(route);
  const main = useRef<HTMLElement>(null);
  const shownPage = useRef(page);
  const [paletteOpen, setPaletteOpen] = useState(false);
  useClusterPolling(VIEWS_WITH_ROWS.includes(route.view) || paletteOpen);

  // `useEffect` runs after the paint, and would miss a key that is pressed at once.
  useLayoutEffect(() => {
    function openPalette(event: KeyboardEvent) {
      if (event.key !== 'k' || !(event.ctrlKey || event.metaKey) || !main.current?.offsetParent) return;
      event.preventDefault();
      if (!document.querySelector('dialog[open]')) setPaletteOpen(true);
    }
    addEventListener('keydown', openPalette);
    return () => removeEventListener('keydown', openPalette);
  }, []);

  // Like a page load, a new page starts at the top, for the keyboard too.
  useLayoutEffect(() => {
    if (shownPage.current === page) return;
    shownPage.current = page;
    scrollTo(0, 0);
    if (!main.current?.contains(document.activeElement)) main.current?.focus({ preventScroll: true });
  }, [page]);

  return (
    <>
      <TopBar route={route} onSearch={() => setPaletteOpen(true)} onSkip={() => main.current?.focus()} />
      <main ref={main} class="stack" tabIndex={-1}>
        <ClusterBanners onWorkersPage={route.view === 'workers'} />
        <ErrorBoundary key={page} route={route}>
          <CurrentView route={route} />
        </ErrorBoundary>
      </main>
      {paletteOpen && <Palette onClose={() => setPaletteOpen(false)} />}
    </>
  );
}
