import { useState } from 'preact/hooks';
import { useLoad } from '../api/hooks';
import type { PluginInfo } from '../api/types';
import { Button, Card, Empty, Loaded, PageHeader, SearchInput } from '../components';
import { plural } from '../format';
import { type Direction, findJobs, type Job, jobsOf } from '../plugins/jobs';
import { href } from '../router';
import { matcher } from '../search';
import { visible } from '../visible';
import { loadPlugins } from './requests';

const KINDS = [
  { type: 'source', title: 'Sources', subtitle: 'read from another system into Kafka' },
  { type: 'sink', title: 'Sinks', subtitle: 'write from Kafka to another system' },
] as const;

export function PluginPicker() {
  const plugins = useLoad(loadPlugins, []);
  const [query, setQuery] = useState('');
  return (
    <>
      <PageHeader
        title="New connector"
        crumbs={[{ label: 'Connectors', href: href.overview() }]}
        actions={
          <>
            <Button icon="copy" href={href.replicate()}>
              Copy a database
            </Button>
            <SearchInput label="Find a plugin" value={query} onInput={setQuery} shortcut />
          </>
        }
      >
        <span class="muted">Choose a plugin</span>
      </PageHeader>
      <Loaded resource={plugins}>
        {(installed) => KINDS.map((kind) => <Choices key={kind.type} {...kind} plugins={installed} query={query} />)}
      </Loaded>
    </>
  );
}

function Choices(props: { type: Direction; title: string; subtitle: string; plugins: PluginInfo[]; query: string }) {
  const found = findJobs(jobsOf(props.plugins, props.type), props.query);
  return (
    <Card title={props.title} subtitle={props.subtitle}>
      {found.length === 0 ? (
        <Empty icon="search" title={props.query ? `No ${props.type} matches` : `No ${props.type} is installed`} />
      ) : (
        <ul class="plugin-choices">
          {found.map((job) => (
            <Choice key={job.classes[0]} job={job} query={props.query} />
          ))}
        </ul>
      )}
    </Card>
  );
}

function Choice({ job, query }: { job: Job; query: string }) {
  const [preferred, ...others] = job.classes;
  const matches = matcher(query);
  return (
    <li>
      <a href={href.create({ class: preferred })}>
        <span class="row">
          <b class="clip">{visible(job.title)}</b> <span class="muted push">{visible(job.versions.join(', '))}</span>
        </span>{' '}
        <p>{visible(job.description)}</p> <code class="muted">{visible(preferred)}</code>
      </a>
      {others.length > 0 && (
        <details open={!matches(preferred) && others.some((other) => matches(other))}>
          <summary>{plural(others.length, 'other class', 'other classes')}, for existing configurations</summary>
          {others.map((other) => (
            <a key={other} class="link" href={href.create({ class: other })}>
              <code>{visible(other)}</code>
            </a>
          ))}
        </details>
      )}
    </li>
  );
}
