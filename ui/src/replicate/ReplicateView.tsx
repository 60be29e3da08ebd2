// The form that sets up a copy of a database. The worker plans, tests and creates both connectors.

import { useState } from 'preact/hooks';
import { api } from '../api/client';
import { useLoad } from '../api/hooks';
import type { CopyPlugin, CopyPlugins, ReplicationPlan, ReplicationRequest } from '../api/types';
import { Button, Card, Empty, ErrorMessage, Loaded, PageHeader, toast } from '../components';
import { loadCopyPlugins } from '../form/requests';
import { href, navigateLater, useTitle } from '../router';
import { useSession } from '../session/session';
import { Checkbox, Input, PermissionFields, PrivateTopicsField, RuleFields } from './fields';
import { changedOptions, passwordHelp, toValues } from './options';
import { Plan } from './Plan';
import { hasFailure, usePlan } from './use-plan';
import './replicate.css';

const NO_LOGIN = { url: '', password: '' };
type Login = typeof NO_LOGIN;

const INITIAL = {
  ...toValues({ private_topics: true }),
  source: NO_LOGIN,
  target: NO_LOGIN,
  name: '',
  preparesSchema: false,
};
type Values = typeof INITIAL;

const PREPARE_HELP =
  'First copies the types and functions. connect-node promote adds the indexes and defaults later. Only for a ' +
  'whole database without exclusions or masks, from PostgreSQL to PostgreSQL. The worker needs pg_dump.';

function toRequest(values: Values): ReplicationRequest {
  return {
    ...changedOptions(toValues({}), values),
    source: values.source,
    target: values.target,
    name: values.name.trim() || undefined,
    prepare_schema: values.preparesSchema || undefined,
  };
}

export function ReplicateView() {
  useTitle('Copy a database');
  const { can } = useSession();
  const plugins = useLoad(loadCopyPlugins, []);

  return (
    <>
      <PageHeader title="Copy a database" crumbs={[{ label: 'Connectors', href: href.overview() }]}>
        <span class="muted">Copies the existing rows, and then every change</span>
      </PageHeader>
      {can('edit') ? (
        <Loaded resource={plugins}>{(loaded) => <Form plugins={loaded} />}</Loaded>
      ) : (
        <Card>
          <Empty icon="lock" title="Not allowed">
            Creating a copy needs the role edit.
          </Empty>
        </Card>
      )}
    </>
  );
}

function Form({ plugins }: { plugins: CopyPlugins }) {
  const [values, setValues] = useState(INITIAL);
  const change = (changes: Partial<Values>) => setValues((former) => ({ ...former, ...changes }));

  const body = toRequest(values);

  const { plan, error, isStale, isReady, busy, test, apply } = usePlan(body, async (accepted) => {
    if (!accepted) return api.post<ReplicationPlan>('replications', { body, dryRun: true });

    const navigate = navigateLater();
    const created = await api.post<ReplicationPlan>('replications', { body: { ...body, name: accepted.name } });

    if (!hasFailure(created)) {
      toast(`Started the copy ${created.name}.`);
      navigate(href.copy(created.name));
    }
    return created;
  });

  return (
    <form class="stack" onSubmit={test}>
      <div class="replication-ends">
        <Database
          end="Source"
          plugins={plugins.sources}
          login={values.source}
          onChange={(source) => change({ source })}
        />
        <Database
          end="Target"
          plugins={plugins.targets}
          login={values.target}
          onChange={(target) => change({ target })}
        />
      </div>
      <Card title="Options">
        <div class="fields copy-fields">
          <PermissionFields values={values} onChange={change} />
          <PrivateTopicsField values={values} onChange={change} />
          <Checkbox
            label="Prepare the schema"
            help={PREPARE_HELP}
            value={values.preparesSchema}
            onInput={(preparesSchema) => change({ preparesSchema })}
          />
          <RuleFields values={values} onChange={change} />
          <Input
            label="Name"
            help="The prefix of the connectors and topics. By default, the source database's name."
            value={values.name}
            onInput={(name) => change({ name })}
          />
        </div>
      </Card>
      {plan && (
        <Card class="plan-card">
          <Plan plan={plan} isStale={isStale} />
        </Card>
      )}
      <ErrorMessage message={error} />
      <div class="row wrap">
        <Button type="submit" variant={isReady ? undefined : 'primary'} busy={busy === 'test'}>
          Test both databases
        </Button>
        <Button
          write
          variant={isReady ? 'primary' : undefined}
          disabled={!isReady}
          busy={busy === 'apply'}
          onClick={apply}
        >
          Start the copy
        </Button>
      </div>
    </form>
  );
}

interface DatabaseProps {
  end: 'Source' | 'Target';
  plugins: CopyPlugin[];
  login: Login;
  onChange(login: Login): void;
}

function Database({ end, plugins, login, onChange }: DatabaseProps) {
  const alternatives = (field: 'products' | 'url_forms') =>
    new Intl.ListFormat('en-GB', { type: 'disjunction' }).format(new Set(plugins.flatMap((plugin) => plugin[field])));

  return (
    <Card title={end} subtitle={alternatives('products')}>
      <div class="fields">
        <Input
          label={`${end} URL`}
          help={`${alternatives('url_forms')}, as the worker reaches it.`}
          kind="url"
          wide
          value={login.url}
          onInput={(url) => onChange({ ...login, url })}
        />
        <Input
          label={`${end} password`}
          help={passwordHelp(login.url)}
          kind="password"
          wide
          value={login.password}
          onInput={(password) => onChange({ ...login, password })}
        />
      </div>
    </Card>
  );
}
