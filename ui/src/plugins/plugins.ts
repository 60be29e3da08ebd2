// Loads and classifies the installed plugins.

import { type Resource, useLoad } from '../api/hooks';
import type { PluginInfo } from '../api/types';
import { loadPlugins } from '../form/requests';
import { sentence, simpleClassName } from '../format';

const TYPE_ORDER = ['source', 'sink', 'transformation', 'predicate', 'converter', 'header_converter'];

export const isConnector = ({ type }: PluginInfo) => type === 'source' || type === 'sink';

export const typeLabel = ({ type }: PluginInfo) => sentence(type.replace('_', ' '));

/** Loads the plugins of all types, ordered by type and name. */
export function usePlugins(): Resource<PluginInfo[]> {
  return useLoad(async (signal) => {
    const plugins = await loadPlugins(signal);
    return plugins.sort(
      (a, b) =>
        TYPE_ORDER.indexOf(a.type) - TYPE_ORDER.indexOf(b.type) ||
        simpleClassName(a.class).localeCompare(simpleClassName(b.class)),
    );
  }, []);
}
