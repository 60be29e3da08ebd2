// The form that sets up a copy of a database. The worker plans, tests and creates both connectors.

import { useId, useState } from 'preact/hooks';
import { api, errorMessage } from '../api/client';
import { useLoad } from '../api/hooks';
import type { CopyPlugin, PlannedConnector, ReplicationPlan, ReplicationRequest } from '../api/types';
import { Button, Card, Effects, ErrorMessage, PageHeader, toast } from '../components';
import { loadCopyPlugins } from '../form/requests';
import { Checks } from '../form/TestResults';
import { href, navigateLater, useTitle } from '../router';
import { visible, visibleLines } from '../visible';
import './replicate.css';

const EMPTY = { sourceUrl: '', sourcePassword: '', tables: '', targetUrl: '', targetPassword: '', name: '' };
type Values = typeof EMPTY;

const PASSWORD_HELP = 'A password, or a config provider reference.';

function toRequest(values: Values): ReplicationRequest {
  return {
    source: { url: values.sourceUrl, password: values.sourcePassword },
    target: { url: values.targetUrl, password: values.targetPassword },
    tables: values.tables.trim() || undefined,
    name: values.name.trim() || undefined,
  };
}

function hasFailure({ source, sink }: ReplicationPlan): boolean {
  return [...source.checks, ...sink.checks].some((check) => check.outcome === 'failure');
}

function alternatives(plugins: CopyPlugin[] | undefined, field: 'products' | 'url_forms'): string {
  const items = plugins?.flatMap((plugin) => plugin[field]) ?? [];
  return new Intl.ListFormat('en-GB', { type: 'disjunction' }).format(items);
}

export function ReplicateView() {
  useTitle('Copy a database');
  const { data: copies } = useLoad(loadCopyPlugins, []);
  const [values, setValues] = useState(EMPTY);
  const [result, setResult] = useState<{ values: Values; plan?: ReplicationPlan; error?: string }>();
  const [busy, setBusy] = useState<'test' | 'create'>();

  // The findings stay while the user works through them, but only tested values can be submitted.
  const plan = result?.plan;
  const isReady = plan !== undefined && result?.values === values && !hasFailure(plan);

  async function send(action: 'test' | 'create') {
    const navigate = navigateLater();
    const dryRun = action === 'test';
    const body = dryRun ? toRequest(values) : { ...toRequest(values), name: plan?.name };

    setBusy(action);
    try {
      const response = await api.post<ReplicationPlan>('replications', { body, dryRun });
      setResult({ values, plan: response });
      if (dryRun || hasFailure(response)) return;

      toast(`${response.source.name} and ${response.sink.name} are copying the database.`);
      navigate(href.connector(response.source.name));
    } catch (error) {
      setResult({ values, error: errorMessage(error) });
    } finally {
      setBusy(undefined);
    }
  }

  const bind = (key: keyof Values) => ({
    value: values[key],
    onInput: (value: string) => setValues((former) => ({ ...former, [key]: value })),
  });
  const test = (event: Event) => {
    event.preventDefault();
    void send('test');
  };
  return (
    <>
      <PageHeader title="Copy a database" crumbs={[{ label: 'Connectors', href: href.overview() }]}>
        <span class="muted">Copies the existing rows, and then every change</span>
      </PageHeader>
      <form class="stack" onSubmit={test}>
        <div class="replication-ends">
          <Card title="Source" subtitle={alternatives(copies?.sources, 'products')}>
            <div class="fields">
              <Input
                label="Source URL"
                help={alternatives(copies?.sources, 'url_forms')}
                kind="url"
                {...bind('sourceUrl')}
              />
              <Input label="Source password" help={PASSWORD_HELP} kind="password" {...bind('sourcePassword')} />
              <Input label="Tables" help="For example: orders, sales.*. All by default." {...bind('tables')} />
            </div>
            {plan && <Plan connector={plan.source} />}
          </Card>
          <Card title="Target" subtitle={alternatives(copies?.targets, 'products')}>
            <div class="fields">
              <Input
                label="Target URL"
                help={`${alternatives(copies?.targets, 'url_forms')}. A path is on the worker.`}
                kind="url"
                {...bind('targetUrl')}
              />
              <Input label="Target password" help={PASSWORD_HELP} kind="password" {...bind('targetPassword')} />
              <Input label="Name" help="Optional prefix of the connectors and topics." {...bind('name')} />
            </div>
            {plan && <Plan connector={plan.sink} />}
          </Card>
        </div>
        <ErrorMessage message={result?.error} />
        <div class="row">
          <Button type="submit" variant={isReady ? undefined : 'primary'} busy={busy === 'test'}>
            Test both databases
          </Button>
          <Button
            write
            variant={isReady ? 'primary' : undefined}
            disabled={!isReady}
            busy={busy === 'create'}
            onClick={() => send('create')}
          >
            Start the copy
          </Button>
        </div>
      </form>
    </>
  );
}

interface InputProps {
  label: string;
  help: string;
  kind?: 'url' | 'password';
  value: string;
  onInput(value: string): void;
}

function Input({ label, help, kind, value, onInput }: InputProps) {
  const id = useId();
  return (
    <div class={kind === 'url' ? 'field wide' : 'field'}>
      <label class="label" for={id}>
        {label}
      </label>
      <div class="input">
        <input
          id={id}
          {...(kind === 'password' ? { type: 'password' } : { type: 'text' })}
          autocomplete={kind === 'password' ? 'new-password' : 'off'}
          aria-describedby={`${id}-help`}
          required={kind === 'url'}
          spellcheck={false}
          value={value}
          onInput={(event) => onInput(event.currentTarget.value)}
        />
      </div>
      <p class="help" id={`${id}-help`}>
        {help}
      </p>
    </div>
  );
}

function Plan({ connector }: { connector: PlannedConnector }) {
  const { name, config, checks, exists, creates } = connector;
  const texts = exists
    ? [`The connector ${name} exists already, and stays as it is.`]
    : [`the connector ${name}`, ...creates].map((object) => `Will create ${object}.`);
  return (
    <div class="stack replication-plan">
      <Checks checks={checks} />
      <Effects effects={texts.map((text) => ({ kind: 'info', text: visible(text) }))} />
      <details>
        <summary>Settings of {visible(name)}</summary>
        <pre>{visibleLines(JSON.stringify(config, null, 2))}</pre>
      </details>
    </div>
  );
}
