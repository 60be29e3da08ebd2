// Loads and classifies the installed plugins.

import { api } from '../api/client';
import { type Resource, useLoad } from '../api/hooks';
import type { PluginInfo } from '../api/types';
import { sentence, simpleClassName } from '../format';

const TYPE_ORDER = ['source', 'sink', 'transformation', 'predicate', 'converter', 'header_converter'];

export const isConnector = ({ type }: PluginInfo) => type === 'source' || type === 'sink';

export const typeLabel = ({ type }: PluginInfo) => sentence(type.replace('_', ' '));

/** Loads the plugins of all types, ordered by type and name. */
export function usePlugins(): Resource<PluginInfo[]> {
  return useLoad(async (signal) => {
    const plugins = await api.get<PluginInfo[]>('connector-plugins', { query: { connectorsOnly: false }, signal });
    return plugins.sort(
      (a, b) =>
        TYPE_ORDER.indexOf(a.type) - TYPE_ORDER.indexOf(b.type) ||
        simpleClassName(a.class).localeCompare(simpleClassName(b.class)),
    );
  }, []);
}
