import { useState } from 'preact/hooks';
import { api, path } from '../api/client';
import { useLoad } from '../api/hooks';
import type { Config } from '../api/types';
import { Button, Card, type Column, CopyButton, download, Loaded, SearchInput, Segmented, Table } from '../components';
import { plural } from '../format';
import { matcher } from '../search';
import { visible, visibleLines } from '../visible';
import type { ConnectorProps } from './connector';

const COLUMNS: Column<[string, string]>[] = [
  { header: 'Setting', wrap: true, cell: ([name]) => <code class="muted">{visible(name)}</code> },
  { header: 'Value', wrap: true, cell: ([, value]) => <code class="lines">{visibleLines(value)}</code> },
];

export function ConfigurationTab({ connector }: ConnectorProps) {
  const { name, health } = connector;
  const version = health.summary.changed?.version;
  const [filter, setFilter] = useState('');
  const [form, setForm] = useState<'table' | 'json'>('table');
  const config = useLoad(
    (signal) => api.get<Config>(path`connectors/${name}/config`, { query: { secrets: 'hidden' }, signal }),
    [name, version],
  );
  const settings = Object.entries(config.data ?? {}).sort(([a], [b]) => (a < b ? -1 : 1));
  const matches = settings.filter((setting) => matcher(filter)(...setting));
  const json = `${JSON.stringify({ name, config: Object.fromEntries(settings) }, null, 2)}\n`;
  const actions = config.data && (
    <>
      {form === 'table' && (
        <SearchInput label="Find a setting" value={filter} onInput={setFilter} shortcut class="compact-input" />
      )}
      <Segmented
        label="Format"
        value={form}
        options={[
          { value: 'table', label: 'Table' },
          { value: 'json', label: 'JSON' },
        ]}
        onChange={setForm}
      />
      <CopyButton text={json} label="Copy as JSON" />
      <Button
        small
        variant="quiet"
        icon="download"
        label="Download as JSON"
        onClick={() => download(`${name}.json`, json)}
      />
    </>
  );
  return (
    <Card
      class="configuration"
      title="Configuration"
      subtitle={config.data && `${version ? `version ${version} · ` : ''}${plural(settings.length, 'setting')}`}
      actions={actions}
      footer={json.includes('[hidden]') && 'Secrets stay on the worker, and are shown as [hidden].'}
    >
      <Loaded resource={config}>
        {() =>
          form === 'table' ? (
            <Table
              label="Settings"
              stacks
              columns={COLUMNS}
              rows={matches}
              rowKey={([key]) => key}
              minWidth={300}
              empty="No setting matches."
            />
          ) : (
            <pre class="text-block">{visibleLines(json)}</pre>
          )
        }
      </Loaded>
    </Card>
  );
}
