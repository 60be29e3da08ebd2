// Follows the URL fragment, and lets views read and change it.

import { useEffect, useLayoutEffect, useMemo } from 'preact/hooks';
import { parseRoute, type Route, splitFragment } from './routes';
import { createStore, useStore } from './store';

export { type ConnectorTab, href, type Route } from './routes';

const fragment = createStore('');
let unsavedViews = 0;

export function startRouter(): void {
  fragment.set(location.hash);
  addEventListener('hashchange', () => {
    // The query counts too: it selects the plugin of a new connector.
    if (unsavedViews > 0 && !confirm('Discard your unsaved changes?')) {
      history.pushState(null, '', fragment.get());
      return;
    }
    fragment.set(location.hash);
  });
  addEventListener('beforeunload', (event) => {
    if (unsavedViews > 0) event.preventDefault();
  });
}

/** Shows another view. Unlike a link, it does not ask about unsaved changes. */
export function navigate(target: string, { replace = false } = {}): void {
  if (replace) history.replaceState(null, '', target);
  else history.pushState(null, '', target);
  fragment.set(location.hash);
}

/** Returns a `navigate` for the end of a slow request. It does nothing if the user has gone to another view meanwhile. */
export function navigateLater(): (target: string) => void {
  const currentPath = () => splitFragment(fragment.get())[0];
  const origin = currentPath();
  return (target) => {
    if (currentPath() === origin) navigate(target);
  };
}

export function useRoute(): Route {
  const [path] = splitFragment(useStore(fragment));
  return useMemo(() => parseRoute(path), [path]);
}

/** Changes parameters of the current route without adding a history entry. Null or an empty value removes one. */
function changeQuery(changes: Record<string, string | null>): void {
  const [path, query] = splitFragment(fragment.get());
  for (const [name, value] of Object.entries(changes)) {
    if (value) query.set(name, value);
    else query.delete(name);
  }
  navigate(query.size > 0 ? `${path}?${query}` : path, { replace: true });
}

export function useQuery(): [URLSearchParams, typeof changeQuery] {
  const current = useStore(fragment);
  return [useMemo(() => splitFragment(current)[1], [current]), changeQuery];
}

/** Asks for confirmation before the user leaves the view or the page while `dirty` is true. */
export function useLeaveGuard(dirty: boolean): void {
  useLayoutEffect(() => {
    if (!dirty) return;
    unsavedViews++;
    return () => {
      unsavedViews--;
    };
  }, [dirty]);
}

export function useTitle(title: string): void {
  useEffect(() => {
    document.title = `${title} · connect-node`;
  }, [title]);
}
