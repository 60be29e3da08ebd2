// Shows what the worker will do to create or change a copy.

import { useLayoutEffect, useRef } from 'preact/hooks';
import type { PlannedConnector, ReplicationPlan } from '../api/types';
import { Banner, type Effect, findingsOf } from '../components';
import { Checks } from '../form/TestResults';
import { plural, sentence } from '../format';
import { visible, visibleLines } from '../visible';
import { checkInFormWords, inFormWords } from './form-words';
import { LongEffects } from './LongEffects';
import { hasFailure } from './use-plan';

export function hasChanges({ source, sink }: ReplicationPlan): boolean {
  return [source, sink].some((connector) => !connector.exists || connector.changes?.length);
}

interface PlanProps {
  plan: ReplicationPlan;
  isStale: boolean;
}

function Verdict({ plan, isStale }: PlanProps) {
  if (isStale) return <Banner tone="warn" title="The form has changed since this plan was made." />;
  if (hasFailure(plan)) return <Banner tone="bad" title="A check has failed. Fix its cause, and try again." />;
  if (!hasChanges(plan)) return <Banner tone="muted" title="The copy exists, and nothing would change." />;

  return <Banner tone="accent" title="Review the plan. Nothing has been changed yet." />;
}

export function Plan({ plan, isStale }: PlanProps) {
  const section = useRef<HTMLElement>(null);

  // The plan can appear outside the window, and a screen reader would not announce it. If it is stale already, the
  // user is typing.
  useLayoutEffect(() => {
    if (isStale) return;

    section.current?.focus({ preventScroll: true });
    section.current?.scrollIntoView({ block: 'start' });
  }, [plan]);

  return (
    <section ref={section} class="stack replication-plan" aria-label="Plan" tabIndex={-1}>
      <Verdict plan={plan} isStale={isStale} />
      <div class="replication-ends">
        <ConnectorPlan end="Source" connector={plan.source} />
        <ConnectorPlan end="Target" connector={plan.sink} />
      </div>
      <List title="Notes" kind="info" items={plan.notes} />
    </section>
  );
}

function ConnectorPlan({ end, connector }: { end: string; connector: PlannedConnector }) {
  const { name, database, config, checks, exists, creates, changes, destructive_changes, permits } = connector;
  const otherChanges = changes.filter((change) => !destructive_changes.includes(change));
  const findings = findingsOf(checks).map(checkInFormWords);
  const passed = checks.filter((check) => check.outcome === 'ok');

  return (
    <div class="stack">
      <h3>
        {end} <span class="muted">{visible(database)}</span>
      </h3>
      {findings.length > 0 && <Checks checks={findings} />}
      {exists && !changes?.length && <p class="muted">The connector {visible(name)} stays as it is.</p>}
      <List title="Removes or reveals data" kind="bad" items={destructive_changes} />
      <List title="Difference" kind="info" icon="edit" items={otherChanges} />
      <List
        title="Will create"
        kind="info"
        icon="plus"
        items={exists ? creates : [`the connector ${name}`, ...creates]}
      />
      <List title="Permits" kind="warn" items={permits} />
      {/* The checks of a new copy list the statements that it will run. */}
      {passed.length > 0 && (
        <details open={permits?.length > 0}>
          <summary>{plural(passed.length, 'check')} passed</summary>
          <Checks checks={passed} />
        </details>
      )}
      <details>
        <summary>Settings of {visible(name)}</summary>
        <pre>{visibleLines(JSON.stringify(config, null, 2))}</pre>
      </details>
    </div>
  );
}

function List({ title, items = [], ...style }: Omit<Effect, 'text'> & { title: string; items?: string[] }) {
  if (items.length === 0) return null;

  return (
    <div>
      <p class="label">{title}</p>
      <LongEffects effects={items.map((item) => ({ ...style, text: visible(sentence(inFormWords(item))) }))} />
    </div>
  );
}
