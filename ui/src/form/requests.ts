// The form's requests. None of them asks for a stored secret.

import { ApiError, api, path, request } from '../api/client';
import { parseRecordsBody } from '../api/json';
import type {
  ActiveTopics,
  ConfigKeyInfo,
  ConnectionTestResponse,
  ConnectorHealth,
  ConnectorInfo,
  ConnectorSummary,
  ConnectorType,
  CopyPlugins,
  HistoryEntry,
  HistoryPage,
  PluginInfo,
  TopicList,
  TrialRequest,
  TrialResponse,
  ValidationResponse,
} from '../api/types';
import { type Draft, toDraft, toPatch } from './draft';
import { convertersWithSchemas, initialSettings, type Writer } from './suggestions';
import { isSubscribed, readsTablesOf, type Subscription } from './topics';

const HIDE_SECRETS = { secrets: 'hidden' };

/** The version of a connector that the user's edits are based on. */
export interface StoredConnector {
  name: string;
  type: ConnectorType;
  config: Draft;
  etag: string;
  /** Only informs the user, so the form works without it. */
  summary: ConnectorSummary | undefined;
}

/** Everything that the form starts with. */
export interface FormSource {
  /** Absent for a new connector. */
  connector: StoredConnector | undefined;
  type: ConnectorType;
  config: Draft;
  definitions: ConfigKeyInfo[];
  plugins: PluginInfo[];
  copies: CopyPlugins;
  existingNames: ReadonlySet<string>;
}

export function loadPlugins(signal: AbortSignal): Promise<PluginInfo[]> {
  return api.get('connector-plugins', { query: { connectorsOnly: false }, signal });
}

export function loadCopyPlugins(signal: AbortSignal): Promise<CopyPlugins> {
  return api.get<CopyPlugins>('replications/plugins', { signal });
}

export async function loadConnector(name: string, signal?: AbortSignal): Promise<StoredConnector> {
  const options = { query: HIDE_SECRETS, signal };
  const [{ body, etag }, health] = await Promise.all([
    request<ConnectorInfo>('GET', path`connectors/${name}`, options),
    api.get<ConnectorHealth>(path`connectors/${name}/health`, { signal }).catch(() => undefined),
  ]);
  if (!etag) {
    const message = 'The response has no ETag, so saving could overwrite other changes. Let your proxy pass it on.';
    throw new ApiError(502, message);
  }
  return {
    name,
    type: body.type,
    config: toDraft(body.config),
    etag,
    summary: health?.summary,
  };
}

function loadDefinitions(plugin: string, signal: AbortSignal): Promise<ConfigKeyInfo[]> {
  return api.get(path`connector-plugins/${plugin}/config`, { signal });
}

/** The settings of a stored connector can be edited even if its plugin is missing. */
function loadDefinitionsIfInstalled(config: Draft, signal: AbortSignal): Promise<ConfigKeyInfo[]> {
  return loadDefinitions(config.get('connector.class') ?? '', signal).catch(() => []);
}

export async function loadForEdit(name: string, signal: AbortSignal): Promise<FormSource> {
  const [connector, plugins, copies] = await Promise.all([
    loadConnector(name, signal),
    loadPlugins(signal),
    loadCopyPlugins(signal),
  ]);
  const { type, config } = connector;
  const definitions = await loadDefinitionsIfInstalled(config, signal);
  return { connector, type, config, definitions, plugins, copies, existingNames: new Set() };
}

export async function loadForCopy(name: string, signal: AbortSignal): Promise<FormSource> {
  const [source, names] = await Promise.all([loadForEdit(name, signal), api.get<string[]>('connectors', { signal })]);
  const config = new Map([...source.config, ['name', `${name}-copy`]]);
  return { ...source, connector: undefined, config, existingNames: new Set(names) };
}

/** Only a validation tells the worker's converters. */
async function loadInitialSettings(plugin: string, copies: CopyPlugins, signal: AbortSignal): Promise<Draft> {
  const bare = new Map([['connector.class', plugin]]);
  if (convertersWithSchemas(plugin, copies).length === 0) return bare;

  const validation = await validate(undefined, bare, signal).catch(() => undefined);
  const definitions = validation?.configs.flatMap(({ definition }) => definition ?? []) ?? [];
  const defaultOf = (name: string) => definitions.find((each) => each.name === name)?.default_value ?? undefined;
  return initialSettings(plugin, defaultOf, copies);
}

export async function loadForCreate(plugin: string, signal: AbortSignal): Promise<FormSource> {
  const copies = await loadCopyPlugins(signal);
  const [config, definitions, plugins, names] = await Promise.all([
    loadInitialSettings(plugin, copies, signal),
    loadDefinitions(plugin, signal),
    loadPlugins(signal),
    api.get<string[]>('connectors', { signal }),
  ]);
  // `plugin` may be an alias, which the list does not have. Only a source has the setting `transaction.boundary`.
  const type = definitions.some(({ name }) => name === 'transaction.boundary') ? 'source' : 'sink';
  return { connector: undefined, type, config, definitions, plugins, copies, existingNames: new Set(names) };
}

/** For a stored connector, only the changes are sent, and the worker adds the rest, including the secrets. */
export function validate(
  connector: StoredConnector | undefined,
  draft: Draft,
  signal: AbortSignal,
): Promise<ValidationResponse> {
  const options = { query: { ...HIDE_SECRETS, choices: true }, signal };
  if (connector) {
    const body = toPatch(connector.config, draft);
    return api.patch(path`connectors/${connector.name}/config/validate`, { ...options, body });
  }
  const plugin = draft.get('connector.class') ?? '';
  return api.put(path`connector-plugins/${plugin}/config/validate`, { ...options, body: Object.fromEntries(draft) });
}

/** Like `validate`, it sends only the changes to a stored connector. */
export function testConnection(
  connector: StoredConnector | undefined,
  draft: Draft,
  signal: AbortSignal,
): Promise<ConnectionTestResponse> {
  const target = path`connectors/${connector?.name ?? draft.get('name') ?? ''}/connection-test`;
  if (connector) return api.patch(target, { body: toPatch(connector.config, draft), signal });
  return api.post(target, { body: Object.fromEntries(draft), signal });
}

export async function loadAllTopics(signal: AbortSignal): Promise<string[]> {
  return Object.keys((await api.get<TopicList>('topics', { signal })).topics);
}

/** Returns the topics that the connectors have used. */
export async function loadTopicsOf(names: string[], signal: AbortSignal): Promise<string[]> {
  const responses = await Promise.all(
    names.map((name) => api.get<Record<string, ActiveTopics>>(path`connectors/${name}/topics`, { signal })),
  );
  return responses.flatMap((response) => Object.values(response)).flatMap(({ topics }) => topics);
}

/** Returns the first of the sources that writes to one of the topics. */
export async function loadWriter(
  sources: ConnectorSummary[],
  subscription: Subscription,
  signal: AbortSignal,
): Promise<Writer | undefined> {
  for (const { name, topics } of sources) {
    const config = await loadSettings(name, signal);
    const hasWritten = topics.some((topic) => isSubscribed(subscription, topic));
    if (hasWritten || readsTablesOf(config, subscription)) return { name, config };
  }
  return undefined;
}

export async function loadSettings(name: string, signal?: AbortSignal): Promise<Draft> {
  return toDraft(await api.get(path`connectors/${name}/config`, { query: HIDE_SECRETS, signal }));
}

export function runTrial(
  connector: StoredConnector | undefined,
  draft: Draft,
  input: TrialRequest,
  signal: AbortSignal,
): Promise<TrialResponse> {
  const settings = connector ? { patch: toPatch(connector.config, draft) } : { config: Object.fromEntries(draft) };
  return api.post(path`connectors/${connector?.name ?? draft.get('name') ?? ''}/trial`, {
    body: { ...input, ...settings },
    parse: parseRecordsBody<TrialResponse>,
    signal,
  });
}

/** Fails with 412 if the connector has changed, and with 409 if a new connector's name is taken. */
export function save(connector: StoredConnector | undefined, draft: Draft, note: string): Promise<ConnectorInfo> {
  const options = { query: HIDE_SECRETS, note: note.trim() };
  if (!connector) {
    return api.post('connectors', { ...options, body: { name: draft.get('name'), config: Object.fromEntries(draft) } });
  }
  const body = toPatch(connector.config, draft);
  return api.patch(path`connectors/${connector.name}/config`, { ...options, body, ifMatch: connector.etag });
}

export interface ConcurrentChange {
  newer: StoredConnector;
  /** The versions that were saved meanwhile, newest first. It is empty if the history is unavailable. */
  entries: HistoryEntry[];
}

export async function loadConcurrentChange({ name, summary }: StoredConnector): Promise<ConcurrentChange> {
  const query = { action: ['created', 'changed', 'rolled_back'] };
  const [newer, history] = await Promise.all([
    loadConnector(name),
    api.get<HistoryPage>(path`connectors/${name}/history`, { query }).catch(() => undefined),
  ]);
  const known = summary?.changed?.version ?? Number.POSITIVE_INFINITY;
  return { newer, entries: history?.entries.filter(({ version }) => (version ?? 0) > known) ?? [] };
}
