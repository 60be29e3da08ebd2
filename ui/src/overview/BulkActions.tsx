import { useEffect, useMemo, useState } from 'preact/hooks';
import { useAction } from '../api/hooks';
import type { ConnectorSummary, Role } from '../api/types';
import { useCluster } from '../cluster/cluster';
import { Button, ConfirmDialog, type Effect, type IconName, Menu, toast } from '../components';
import { useDropResources } from '../connector/DropResources';
import { formatCount, listNames, plural } from '../format';
import { useSession } from '../session/session';
import { visible } from '../visible';
import { forEachConnector, REQUESTS } from './bulk';
import { exportConnectors } from './export';
import type { Selection } from './hooks';

type Action = Exclude<keyof typeof REQUESTS, 'restartFailed'>;

const ACTIONS: Record<Action, { verb: string; done: string; icon: IconName; role: Role; effect: string }> = {
  pause: {
    verb: 'Pause',
    done: 'Paused',
    icon: 'pause',
    role: 'operate',
    effect: 'No records flow until you resume. The tasks stay assigned to their workers.',
  },
  resume: {
    verb: 'Resume',
    done: 'Resumed',
    icon: 'play',
    role: 'operate',
    effect: 'Paused and stopped connectors continue from their offsets.',
  },
  restart: {
    verb: 'Restart',
    done: 'Restarted',
    icon: 'restart',
    role: 'operate',
    effect: 'All tasks restart and continue from their offsets.',
  },
  stop: {
    verb: 'Stop',
    done: 'Stopped',
    icon: 'stop',
    role: 'operate',
    effect: 'The tasks shut down until you resume. Configurations and offsets are kept.',
  },
  delete: {
    verb: 'Delete',
    done: 'Deleted',
    icon: 'trash',
    role: 'edit',
    effect: 'The tasks shut down and the configurations are removed. Offsets and topics are kept.',
  },
};

interface Plan {
  action: Action;
  targets: ConnectorSummary[];
  /** The selected connectors on which the user lacks the role. */
  refused: string[];
}

/** Returns the connectors that stay stopped although the action is a restart. */
function stoppedTargets({ action, targets }: Plan): string[] {
  return targets.filter((row) => action === 'restart' && row.health === 'stopped').map((row) => row.name);
}

function staysStopped(names: string[]): string {
  const [verb, pronoun] = names.length === 1 ? ['stays', 'it'] : ['stay', 'them'];
  return `${visible(listNames(names))} ${verb} stopped until you resume ${pronoun}.`;
}

function effectsOf(plan: Plan): Effect[] {
  const { action, targets, refused } = plan;
  const stopped = stoppedTargets(plan);
  const { effect, role } = ACTIONS[action];
  const running = targets.reduce((sum, row) => sum + row.tasks.running, 0);
  const names = visible(
    listNames(
      targets.map((row) => row.name),
      8,
    ),
  );
  const effects: Effect[] = [
    { kind: 'info', icon: 'arrow', text: `${names}, with ${plural(running, 'running task')}.` },
    { kind: action === 'delete' ? 'warn' : 'info', text: effect },
  ];
  if (action === 'delete') {
    effects.push({
      kind: 'info',
      icon: 'undo',
      text: 'You can restore a connector from its history, but must enter its secrets again.',
    });
  }
  if (stopped.length === targets.length) effects.pop();
  if (stopped.length > 0) effects.push({ kind: 'warn', text: staysStopped(stopped) });
  if (refused.length > 0) {
    effects.push({
      kind: 'warn',
      text: `This leaves out ${visible(listNames(refused))}, on which you lack the role ${role}.`,
    });
  }
  return effects;
}

function BulkDialog({ plan, onDone, onClose }: { plan: Plan; onDone(): void; onClose(): void }) {
  const { reload } = useCluster();
  const { verb, done } = ACTIONS[plan.action];
  const request = REQUESTS[plan.action];
  const total = plan.targets.length;
  // After a failure, another attempt covers only the connectors that are left.
  const left = useMemo(() => new Set(plan.targets.map((row) => row.name)), []);
  const [finished, setFinished] = useState(0);
  const drop = useDropResources();
  const closed = useMemo(() => new AbortController(), []);
  useEffect(() => () => closed.abort(), []);

  async function preview(signal: AbortSignal): Promise<Effect[]> {
    await forEachConnector([...left], (name) => request(name, { dryRun: true, signal }), signal);
    await forEachConnector([...left], (name) => drop.find(name, signal), signal);
    return [{ kind: 'ok', text: 'The dry run succeeded.' }];
  }

  async function confirm(note: string) {
    const apply = async (name: string) => {
      await request(name, { note, query: drop.query });
      left.delete(name);
      setFinished(total - left.size);
    };
    await forEachConnector([...left], apply, closed.signal).finally(reload);
    if (left.size > 0)
      return toast(
        `${done} ${formatCount(total - left.size)} of ${plural(total, 'connector')} before you cancelled.`,
        'warn',
      );
    const stopped = stoppedTargets(plan);
    if (stopped.length < total) toast(`${done} ${plural(total - stopped.length, 'connector')}.`);
    if (stopped.length > 0) toast(staysStopped(stopped), 'warn');
    onDone();
  }

  const danger = plan.action === 'delete';
  return (
    <ConfirmDialog
      title={`${verb} ${plural(total, 'connector')}?`}
      confirmLabel={verb}
      danger={danger}
      preview={danger ? preview : undefined}
      effects={effectsOf(plan)}
      withNote
      onConfirm={confirm}
      onClose={onClose}
    >
      {drop.control}
      {finished > 0 && <p class="muted">{`${done} ${formatCount(finished)} of ${formatCount(total)}.`}</p>}
    </ConfirmDialog>
  );
}

/** The bar that floats above the table while rows are selected. */
export function BulkActions({ selection, connectors }: { selection: Selection; connectors: ConnectorSummary[] }) {
  const { can } = useSession();
  const [plan, setPlan] = useState<Plan | null>(null);
  const { names } = selection;
  const exporting = useAction(() => exportConnectors(names));
  const offered = (actions: Action[]) =>
    actions.filter((action) => names.some((name) => can(ACTIONS[action].role, name)));

  function open(action: Action) {
    const allowed = new Set(names.filter((name) => can(ACTIONS[action].role, name)));
    setPlan({
      action,
      targets: connectors.filter((row) => allowed.has(row.name)),
      refused: names.filter((name) => !allowed.has(name)),
    });
  }

  const more = offered(['stop', 'delete']).map((action) => ({
    label: `${ACTIONS[action].verb}…`,
    icon: ACTIONS[action].icon,
    danger: action === 'delete',
    write: true,
    onSelect: () => open(action),
  }));
  return (
    <>
      {names.length > 0 && (
        <div class="bulk-bar" role="group" aria-label="Actions for the selected connectors">
          <b>{formatCount(names.length)} selected</b>
          {offered(['pause', 'resume', 'restart']).map((action) => (
            <Button key={action} icon={ACTIONS[action].icon} write onClick={() => open(action)}>
              {ACTIONS[action].verb}
            </Button>
          ))}
          <Button icon="download" busy={exporting.busy} onClick={() => exporting.run()}>
            Export
          </Button>
          {more.length > 0 && <Menu label="More actions" iconOnly items={more} />}
          <Button variant="quiet" icon="close" label="Clear the selection" onClick={() => selection.setAll(false)} />
        </div>
      )}
      {plan && <BulkDialog plan={plan} onDone={() => selection.setAll(false)} onClose={() => setPlan(null)} />}
    </>
  );
}
