// The page that shows the two connectors of a database copy as one thing.

import { useState } from 'preact/hooks';
import { api, path } from '../api/client';
import { usePoll } from '../api/hooks';
import type { ConnectorHealth, CopyAge, CopyDetails } from '../api/types';
import { useCluster } from '../cluster/cluster';
import { Banner, Button, Card, ErrorState, HealthBadge, Loading, PageHeader } from '../components';
import { type ConnectorProps, toConnector } from '../connector/connector';
import { Facts } from '../connector/Facts';
import { ProblemBanner } from '../connector/overview/ProblemBanner';
import { TablesCard } from '../connector/overview/TablesCard';
import { formatDateTime, formatTime, sentence } from '../format';
import { href, useTitle } from '../router';
import { useSession } from '../session/session';
import { visible } from '../visible';
import { CopyActions } from './CopyActions';
import type { Copy, CopyProps } from './copy';
import { EndCopyDialog } from './EndCopyDialog';
import { RULE_FIELDS } from './fields';
import { RULES } from './options';
import { describeAge, describeTopics, worseHealth } from './status';
import { VerificationCard } from './VerificationCard';
import './replicate.css';

const POLL_MS = 2000;
const RULE_LENGTH_MAX = 400;
const CRUMBS = [{ label: 'Connectors', href: href.overview() }];

async function loadCopy(name: string, signal: AbortSignal) {
  const details = await api.get<CopyDetails>(path`replications/${name}`, { signal });
  if (details.missing_connector !== null || details.is_promoted) return { details };

  const healthOf = (connector: string) => api.get<ConnectorHealth>(path`connectors/${connector}/health`, { signal });
  const [source, sink] = await Promise.all([healthOf(details.source), healthOf(details.sink)]);

  return { details, source, sink };
}

export function CopyView({ name }: { name: string }) {
  useTitle(`Copy ${visible(name)}`);
  const [isEnding, setEnding] = useState(false);

  // The connectors disappear one by one while the copy ends, so the dialog has to outlast them.
  return (
    <>
      <Page name={name} onEnd={() => setEnding(true)} />
      {isEnding && <EndCopyDialog name={name} onClose={() => setEnding(false)} />}
    </>
  );
}

function Page({ name, onEnd }: { name: string; onEnd(): void }) {
  const session = useSession();
  const cluster = useCluster();
  const { data, error, reload } = usePoll((signal) => loadCopy(name, signal), POLL_MS, [name]);

  if (!data || error?.status === 403 || error?.status === 404) {
    return (
      <>
        <PageHeader title={name} crumbs={CRUMBS} />
        <Card>{error ? <ErrorState error={error} onRetry={reload} /> : <Loading rows={8} />}</Card>
      </>
    );
  }

  if (!data.source) return <InactiveCopy details={data.details} onEnd={onEnd} />;

  const source = toConnector(data.source, session, reload);
  const sink = toConnector(data.sink, session, reload);
  const roles = { canOperate: source.canOperate && sink.canOperate, canEdit: source.canEdit && sink.canEdit };
  const copy: Copy = { name, details: data.details, source, sink, ...roles, reload };

  return (
    <>
      <PageHeader title={name} crumbs={CRUMBS} actions={<CopyActions copy={copy} onEnd={onEnd} />}>
        <span class="row" role="status" aria-label="Health">
          <HealthBadge health={worseHealth(data.source.summary.health, data.sink.summary.health)} />
        </span>
        <span class="muted">Database copy · {describeTopics(data.details)}</span>
      </PageHeader>
      {error && !cluster.error && (
        <Banner tone="warn" title={`This is the state at ${formatTime(data.sink.time_ms)}`}>
          {visible(error.message)}
        </Banner>
      )}
      <ProblemBanner connector={source} entries={[]} subject="Source" />
      <ProblemBanner connector={sink} entries={[]} subject="Target" />
      {data.details.is_hiding_pending && (
        <Banner tone="warn" title="The exclusions and masks are pending">
          The target may still have the hidden values, until the copy runs and catches up.
        </Banner>
      )}
      <Summary copy={copy} />
      <VerificationCard copy={copy} />
      <TablesCard connector={source} copy={copy} />
    </>
  );
}

function InactiveCopy({ details, onEnd }: { details: CopyDetails; onEnd(): void }) {
  const { name, source, sink, missing_connector: missing } = details;
  const { can } = useSession();

  const actions = (
    <>
      {missing !== null && <Button href={href.connector(missing)}>Show its history</Button>}
      {can('edit', source) && can('edit', sink) && (
        <Button write icon="trash" onClick={onEnd}>
          End…
        </Button>
      )}
    </>
  );
  return (
    <>
      <PageHeader title={name} crumbs={CRUMBS} />
      {details.is_promoted ? (
        <Banner tone="warn" title="This copy was promoted" actions={actions}>
          Its target belongs to the application now. The source retains its log until you end the copy.
        </Banner>
      ) : (
        <Banner tone="warn" title={visible(`The connector ${missing} does not exist`)} actions={actions}>
          This copy is incomplete. Restore the connector from its history, or end the copy.
        </Banner>
      )}
    </>
  );
}

function describeRule(rule = 'Custom setting'): string {
  return rule.length > RULE_LENGTH_MAX ? `${rule.slice(0, RULE_LENGTH_MAX)}…` : rule;
}

function Summary({ copy }: CopyProps) {
  const { source_database, target_database, options } = copy.details;
  const rules = Object.fromEntries(RULES.map((rule) => [RULE_FIELDS[rule].label, describeRule(options[rule])]));

  return (
    <Card class="copy-summary">
      <div class="panels">
        <Database end="Source" url={source_database} connector={copy.source} />
        <Database end="Target" url={target_database} connector={copy.sink} />
        <Age copy={copy} />
      </div>
      <Facts facts={{ ...rules, Tables: rules.Tables || 'All' }} />
    </Card>
  );
}

function Database({ end, url, connector }: ConnectorProps & { end: string; url: string }) {
  return (
    <section aria-label={end}>
      <h2>{end}</h2>
      <p class="copy-database">{visible(url)}</p>
      <p class="row wrap">
        <a class="link" href={href.connector(connector.name)}>
          {visible(connector.name)}
        </a>
        <HealthBadge health={connector.health.summary.health} plain />
      </p>
    </section>
  );
}

function Age({ copy }: CopyProps) {
  const url = path`connectors/${copy.sink.name}/age`;
  const { data, error } = usePoll((signal) => api.get<CopyAge>(url, { signal }), POLL_MS, [url]);

  // An age that is out of date would claim too much.
  const { figure, state } = describeAge(error ? undefined : data);
  const complete = data?.complete_through_ms;

  return (
    <section aria-label="Age">
      <h2>Age</h2>
      <p class="figure">
        <b>{figure}</b> {error ? visible(sentence(error.message)) : state}
      </p>
      {complete != null && <p class="muted">Has all changes up to {formatDateTime(complete)}</p>}
    </section>
  );
}
