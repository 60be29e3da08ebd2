// Prepares connectors that have secrets, and markup wherever users can put text, and lists the views that show them.
import { connectorPath } from './api';
import type { Cluster } from './cluster';
import { deadLetterQueue, fileSink, sqliteSink } from './connectors';
import type { Tab } from './tab';
import { waitFor } from './wait';

export const SECRETS = ['first-secret-value', 'second-secret-value', 'secret-in-a-url'] as const;

/** Matches any element that `markup` would create if it were interpreted. */
export const INJECTED = '.injected, img[onerror]';

/** Returns markup that says where it was put. */
export function markup(place: string): string {
  return `<b class=injected>${place}</b><img src=x onerror=alert(1)>`;
}

export interface View {
  name: string;
  fragment: string;
  /** Text that the view shows to every user once it has loaded. */
  shows: string[];
  /** Text that it shows only with the `records` grant. */
  records?: string[];
  /** Whether an administrator can change something here. */
  hasWriteControls: boolean;
}

/** Creates a failed sink and a sink with dead letters. `id` must be unique among the tests that share the cluster. */
export async function prepareViews(cluster: Cluster, id: string): Promise<View[]> {
  const { api } = cluster;
  const [failed, rejecting] = [`${id} ${markup('name')}`, `${id}/${markup('other name')}?#%`];
  const record = (text: string) => {
    const schema = { type: 'struct', fields: [{ field: markup('field'), type: 'string' }] };
    return JSON.stringify({ schema, payload: { [markup('field')]: text } });
  };
  await api.produce(`${id}.valid`, [record('a')]);
  await api.produce(`${id}.mixed`, [markup('record'), record('a')]);
  await api.put(failed, {
    ...sqliteSink(`${id}.valid`, cluster.file(`${id}.db`)),
    'auto.create': 'false',
    'table.name.format': markup('trace'),
    'connection.password': SECRETS[0],
  });
  await api.patch(failed, { 'connection.password': SECRETS[1], [markup('key')]: markup('value') }, markup('note'));
  await api.put(rejecting, {
    ...fileSink(`${id}.mixed`, cluster.file(`${id}.txt`)),
    ...deadLetterQueue(`${id}.rejected`),
    'audit.url': `https://ann:${SECRETS[2]}@127.0.0.1/`,
  });
  await api.waitForHealth(rejecting, 'dead_letters');
  await waitFor('the dead letter to be stored', async () => {
    return (await api.get<{ records: number }>(connectorPath(rejecting, '/dead-letters'))).records > 0;
  });
  await api.call('POST', connectorPath(rejecting, '/savepoints'), { name: markup('savepoint') });
  await api.waitForHealth(failed, 'failed');
  return listViews(failed, rejecting);
}

function listViews(failed: string, rejecting: string): View[] {
  const at = (connector: string, rest = '') => `#${connectorPath(connector, rest)}`;
  const [trace, setting] = [markup('trace'), [markup('key'), markup('value')]];
  const view = (name: string, fragment: string, shows: string[], rest: Partial<View> = {}): View => ({
    name,
    fragment,
    shows,
    hasWriteControls: true,
    ...rest,
  });
  return [
    view('overview', '#/', [failed, rejecting, trace]),
    view('failed connector', at(failed), [failed, trace]),
    view('logs', at(failed, '/logs'), [trace]),
    view('configuration', at(failed, '/configuration'), [...setting, '[hidden]']),
    view('history', at(failed, '/history?version=2'), [markup('note'), ...setting, '[hidden]']),
    view('pipeline', at(rejecting), [rejecting, 'Converter'], { records: ['last rejected'] }),
    view('dead letters', at(rejecting, '/dead-letters'), ['.mixed-0 at 0'], { records: ['injected>record</b>'] }),
    view('offsets', at(rejecting, '/offsets'), [markup('savepoint')]),
    view('configuration with a URL', at(rejecting, '/configuration'), ['https://ann:[hidden]@']),
    view('workers', '#/workers', ['127.0.0.1:', 'Passed']),
    view('activity', '#/activity', [failed, markup('note')], { hasWriteControls: false }),
    view('plugins', '#/plugins', ['DatagenSourceConnector']),
    view('plugin', '#/plugins/connect.node.DatagenSourceConnector', ['key.field']),
  ];
}

/** Changes the fragment, and waits until the page has handled that. `Tab.open` can return before it has. */
function changeFragment({ page }: Tab, fragment: string): Promise<void> {
  return page.evaluate(async (fragment) => {
    const previous = location.hash;
    location.hash = fragment;
    if (location.hash === previous) return;

    await new Promise((resolve) => addEventListener('hashchange', resolve, { once: true }));
  }, fragment);
}

/** Opens a view in a tab that has loaded the page, and waits until the view is complete and shows the texts. */
export async function visit(tab: Tab, fragment: string, texts: string[]): Promise<void> {
  const main = tab.page.getByRole('main');
  await changeFragment(tab, fragment);
  for (const text of texts) await main.getByText(text).first().waitFor();
  await main.getByRole('status', { name: 'Loading' }).first().waitFor({ state: 'detached' });
}
