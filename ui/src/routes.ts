// Converts between URL fragments and routes. Routes are in the fragment so that the UI works under any proxy path.

import { type Query, queryString } from './api/url';

export const CONNECTOR_TABS = [
  'overview',
  'migration',
  'dead-letters',
  'logs',
  'offsets',
  'configuration',
  'history',
] as const;
export type ConnectorTab = (typeof CONNECTOR_TABS)[number];

export type Route =
  | { view: 'overview' | 'create' | 'replicate' | 'workers' | 'activity' | 'not-found' }
  | { view: 'connector'; name: string; tab: ConnectorTab }
  | { view: 'edit' | 'copy'; name: string }
  | { view: 'plugins'; plugin: string | null };

function link(segments: string[], query?: Query): string {
  return `#/${segments.map(encodeURIComponent).join('/')}${queryString(query)}`;
}

export const href = {
  overview: (query?: Query) => link([], query),
  connector: (name: string, tab: ConnectorTab = 'overview', query?: Query) =>
    link(tab === 'overview' ? ['connectors', name] : ['connectors', name, tab], query),
  edit: (name: string, query?: Query) => link(['connectors', name, 'edit'], query),
  create: (query?: Query) => link(['new'], query),
  replicate: () => link(['replicate']),
  copy: (name: string) => link(['copies', name]),
  workers: () => link(['workers']),
  activity: (query?: Query) => link(['activity'], query),
  plugins: (plugin?: string) => link(plugin ? ['plugins', plugin] : ['plugins']),
};

/** Splits a fragment such as `#/workers?q=a` into `#/workers` and its query. */
export function splitFragment(fragment: string): [string, URLSearchParams] {
  const mark = fragment.indexOf('?');
  const path = mark < 0 ? fragment : fragment.slice(0, mark);
  return [path || '#/', new URLSearchParams(mark < 0 ? '' : fragment.slice(mark))];
}

function decodeSegments(path: string): string[] | null {
  try {
    return path.slice(1).split('/').filter(Boolean).map(decodeURIComponent);
  } catch {
    return null;
  }
}

export function parseRoute(fragment: string): Route {
  const segments = decodeSegments(splitFragment(fragment)[0]);
  if (!segments || segments.length > 3) return { view: 'not-found' };
  const [section, name, part] = segments;
  if (section === 'connectors' && name !== undefined) {
    if (part === 'edit') return { view: 'edit', name };
    const tab = CONNECTOR_TABS.find((candidate) => candidate === (part ?? 'overview'));
    return tab ? { view: 'connector', name, tab } : { view: 'not-found' };
  }
  if (section === 'copies' && name !== undefined && part === undefined) return { view: 'copy', name };
  if (section === 'plugins' && part === undefined) return { view: 'plugins', plugin: name ?? null };
  if (name !== undefined) return { view: 'not-found' };
  if (section === undefined || section === 'connectors') return { view: 'overview' };
  if (section === 'workers' || section === 'activity' || section === 'replicate') return { view: section };
  return { view: section === 'new' ? 'create' : 'not-found' };
}
