import type { PluginInfo } from '../api/types';
import { Button, Card, type Column, Loaded, PageHeader, SearchInput, Segmented, Table, Tag } from '../components';
import { pluginLabel, plural, simpleClassName, UNKNOWN } from '../format';
import { href, useQuery, useTitle } from '../router';
import { matcher } from '../search';
import { useSession } from '../session/session';
import { isConnector, typeLabel, usePlugins } from './plugins';

const GROUPS = [
  { value: 'all', label: 'All', includes: () => true },
  { value: 'sources', label: 'Sources', includes: (type: string) => type === 'source' },
  { value: 'sinks', label: 'Sinks', includes: (type: string) => type === 'sink' },
  { value: 'transformations', label: 'Transformations', includes: (type: string) => type === 'transformation' },
  { value: 'predicates', label: 'Predicates', includes: (type: string) => type === 'predicate' },
  { value: 'converters', label: 'Converters', includes: (type: string) => type.endsWith('converter') },
] as const;

const COLUMNS: Column<PluginInfo>[] = [
  {
    header: 'Name',
    width: 300,
    cell: (plugin) => <a href={href.plugins(plugin.class)}>{simpleClassName(plugin.class)}</a>,
  },
  {
    header: 'Type',
    width: 150,
    cell: (plugin) => <Tag tone={isConnector(plugin) ? 'accent' : 'muted'}>{typeLabel(plugin)}</Tag>,
  },
  { header: 'Class', cell: (plugin) => <code class="muted">{plugin.class}</code> },
  {
    header: 'Version',
    width: 130,
    numeric: true,
    cell: (plugin) => <span class="muted">{plugin.version ?? UNKNOWN}</span>,
  },
];

const CREATE_COLUMN: Column<PluginInfo> = {
  header: '',
  width: 160,
  numeric: true,
  cell: (plugin) =>
    isConnector(plugin) && (
      <Button
        small
        write
        icon="plus"
        label={`New connector with ${simpleClassName(plugin.class)}`}
        href={href.create({ class: plugin.class })}
      >
        New connector
      </Button>
    ),
};

function PluginTable({ plugins }: { plugins: PluginInfo[] }) {
  const { can } = useSession();
  const [query, changeQuery] = useQuery();
  const text = query.get('q') ?? '';
  const group = GROUPS.find(({ value }) => value === query.get('type')) ?? GROUPS[0];
  const matches = matcher(text);
  const found = plugins.filter((plugin) => matches(plugin.class, pluginLabel(plugin.class)));
  const options = GROUPS.map((option) => ({
    ...option,
    count: found.filter(({ type }) => option.includes(type)).length,
  }));
  return (
    <>
      <div class="head toolbar">
        <SearchInput label="Filter by name or class" shortcut value={text} onInput={(q) => changeQuery({ q })} />
        <Segmented
          label="Type"
          value={group.value}
          options={options}
          onChange={(type) => changeQuery({ type: type === 'all' ? null : type })}
        />
      </div>
      <Table
        label="Plugins"
        columns={can('edit') ? [...COLUMNS, CREATE_COLUMN] : COLUMNS}
        rows={found.filter(({ type }) => group.includes(type))}
        rowKey={(plugin) => `${plugin.class} ${plugin.type} ${plugin.version}`}
        minWidth={1080}
        stacks
        empty="No plugin matches the filter."
      />
    </>
  );
}

export function PluginsView() {
  useTitle('Plugins');
  const plugins = usePlugins();
  return (
    <>
      <PageHeader title="Plugins">
        {plugins.data && (
          <span class="muted">{plural(plugins.data.length, 'plugin')} on the worker that serves this page</span>
        )}
      </PageHeader>
      <Card>
        <Loaded resource={plugins}>{(data) => <PluginTable plugins={data} />}</Loaded>
      </Card>
    </>
  );
}
