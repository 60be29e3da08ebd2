import { useState } from 'preact/hooks';
import { useLoad } from '../api/hooks';
import type { PluginInfo } from '../api/types';
import { Card, Empty, Loaded, PageHeader, SearchInput } from '../components';
import { pluginLabel } from '../format';
import { href } from '../router';
import { matcher } from '../search';
import { visible } from '../visible';
import { loadPlugins } from './requests';

const KINDS = [
  { type: 'source', title: 'Sources', subtitle: 'read from another system into Kafka' },
  { type: 'sink', title: 'Sinks', subtitle: 'write from Kafka to another system' },
];

/** Returns one entry per class, with all its installed versions. */
function choices(plugins: PluginInfo[], type: string, query: string) {
  const ofType = plugins.filter((plugin) => plugin.type === type);
  const matches = matcher(query);
  return [...new Set(ofType.map((plugin) => plugin.class))]
    .map((className) => ({
      className,
      label: `${pluginLabel(className)} ${type}`,
      versions: ofType.filter((plugin) => plugin.class === className).flatMap((plugin) => plugin.version ?? []),
    }))
    .filter(({ className, label }) => matches(label, className))
    .sort((a, b) => a.label.localeCompare(b.label));
}

export function PluginPicker() {
  const plugins = useLoad(loadPlugins, []);
  const [query, setQuery] = useState('');
  return (
    <>
      <PageHeader
        title="New connector"
        crumbs={[{ label: 'Connectors', href: href.overview() }]}
        actions={<SearchInput label="Find a plugin" value={query} onInput={setQuery} shortcut />}
      >
        <span class="muted">Choose a plugin</span>
      </PageHeader>
      <Loaded resource={plugins}>
        {(installed) => KINDS.map((kind) => <Choices key={kind.type} {...kind} plugins={installed} query={query} />)}
      </Loaded>
    </>
  );
}

function Choices(props: { type: string; title: string; subtitle: string; plugins: PluginInfo[]; query: string }) {
  const found = choices(props.plugins, props.type, props.query);
  return (
    <Card title={props.title} subtitle={props.subtitle}>
      {found.length === 0 ? (
        <Empty icon="search" title={props.query ? `No ${props.type} matches` : `No ${props.type} is installed`} />
      ) : (
        <ul class="plugin-choices">
          {found.map(({ className, label, versions }) => (
            <li key={className}>
              <a href={href.create({ class: className })}>
                <span class="row">
                  <b class="clip">{visible(label)}</b> <span class="muted push">{visible(versions.join(', '))}</span>
                </span>{' '}
                <code class="muted">{visible(className)}</code>
              </a>
            </li>
          ))}
        </ul>
      )}
    </Card>
  );
}
