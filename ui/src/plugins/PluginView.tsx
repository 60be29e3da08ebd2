import { api, path } from '../api/client';
import { useLoad } from '../api/hooks';
import type { ConfigKeyInfo } from '../api/types';
import { Button, Card, type Column, CopyButton, Loaded, PageHeader, SearchInput, Table, Tag } from '../components';
import { plural, simpleClassName, UNKNOWN } from '../format';
import { href, useQuery, useTitle } from '../router';
import { matcher } from '../search';
import { useSession } from '../session/session';
import { visible } from '../visible';
import { isConnector, typeLabel, usePlugins } from './plugins';

const COLUMNS: Column<ConfigKeyInfo>[] = [
  { header: 'Setting', width: 400, wrap: true, cell: (setting) => <code>{setting.name}</code> },
  { header: 'Type', width: 96, cell: (setting) => <span class="muted">{setting.type.toLowerCase()}</span> },
  {
    header: 'Default',
    width: 200,
    wrap: true,
    cell: ({ required, default_value }) =>
      required ? <Tag tone="accent">required</Tag> : <code class="muted">{visible(default_value || UNKNOWN)}</code>,
  },
  { header: 'Description', wrap: true, cell: (setting) => setting.documentation },
];

/** The reference of one plugin's settings. */
export function PluginView({ className }: { className: string }) {
  const name = simpleClassName(className);
  useTitle(name);
  const { can } = useSession();
  const [query, changeQuery] = useQuery();
  const text = query.get('q') ?? '';
  const plugin = usePlugins().data?.find((candidate) => candidate.class === className);
  const settings = useLoad(
    (signal) => api.get<ConfigKeyInfo[]>(path`connector-plugins/${className}/config`, { signal }),
    [className],
  );
  const matches = matcher(text);
  const create = plugin && isConnector(plugin) && can('edit') && (
    <Button variant="primary" icon="plus" write href={href.create({ class: className })}>
      New connector
    </Button>
  );
  return (
    <>
      <PageHeader title={name} crumbs={[{ label: 'Plugins', href: href.plugins() }]} actions={create}>
        {plugin && <Tag tone="accent">{typeLabel(plugin)}</Tag>}
        {settings.data && (
          <span class="muted">
            {[plugin?.version && `Version ${plugin.version}`, plural(settings.data.length, 'setting')]
              .filter(Boolean)
              .join(' · ')}
          </span>
        )}
      </PageHeader>
      <Card>
        <div class="head toolbar">
          <SearchInput label="Find a setting" shortcut value={text} onInput={(q) => changeQuery({ q })} />
          <span class="row push clip">
            <code class="muted clip">{visible(className)}</code>
            <CopyButton text={className} label="Copy the class name" />
          </span>
        </div>
        <Loaded resource={settings}>
          {(data) => (
            <Table
              label="Settings"
              columns={COLUMNS}
              rows={data
                .filter((setting) => matches(setting.name, setting.documentation))
                .sort((a, b) => Number(b.required) - Number(a.required))}
              rowKey={(setting) => setting.name}
              minWidth={960}
              stacks
              empty={data.length > 0 ? 'No setting matches the filter.' : 'This plugin has no settings.'}
            />
          )}
        </Loaded>
      </Card>
    </>
  );
}
