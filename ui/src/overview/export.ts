import { api } from '../api/client';
import type { CreateConnectorRequest, ExpandedConnector } from '../api/types';
import { download, toast } from '../components';
import { plural } from '../format';

/** Saves the configurations of some or all connectors as one file that `connect-node apply` can read. */
export async function exportConnectors(names?: readonly string[]): Promise<void> {
  const query = { expand: ['info', 'status'], secrets: 'hidden' };
  const all = new Map(Object.entries(await api.get<Record<string, ExpandedConnector>>('connectors', { query })));
  const exported = [...(names ?? all.keys())].sort().flatMap((name): CreateConnectorRequest[] => {
    const { info, status } = all.get(name) ?? {};
    const state = status?.connector.state;
    const initial_state = state === 'PAUSED' || state === 'STOPPED' ? state : undefined;
    return info ? [{ name, config: info.config, initial_state }] : [];
  });
  download('connectors.json', `${JSON.stringify(exported, null, 2)}\n`);
  toast(`Exported ${plural(exported.length, 'connector')} without secrets.`);
}
