import { useEffect, useRef, useState } from 'preact/hooks';
import { errorMessage, toApiError } from '../../api/client';
import { useLoad } from '../../api/hooks';
import type { Config, HistoryEntry, RollbackDeadLetters, RollbackResponse } from '../../api/types';
import { Button, Card, type Effect, Effects, ErrorMessage, Icon, Loaded, NoteInput, toast } from '../../components';
import { ConfigDiff } from '../../components/ConfigDiff';
import { plural } from '../../format';
import { href, navigateLater } from '../../router';
import { visible } from '../../visible';
import type { Connector } from '../connector';
import { trialEffect, tryDeadLetters } from '../dead-letters/trial';
import { trialPatch } from './entries';
import { plannedChanges, planRollback, rollBack } from './rollback';

interface Props {
  name: string;
  /** Null if the connector was deleted. */
  connector: Connector | null;
  /** The version to restore. */
  version: number;
  /** The newest version in the history. */
  latest: HistoryEntry;
  /** Whether to show the differences from the current version. */
  showsChanges: boolean;
  takesFocus: boolean;
  onRolledBack(): void;
}

/** Shows the dry run of a rollback, and carries it out. */
export function RollbackCard(props: Props) {
  const { name, connector, version, takesFocus } = props;
  const plan = useLoad((signal) => planRollback(name, version, signal), [name, version]);
  // Whether the dead letters can be replayed depends on the connector's state.
  useEffect(() => {
    if (plan.data) plan.reload();
  }, [connector?.health.connector.state, Boolean(connector?.health.summary.dead_letters)]);
  const container = useRef<HTMLDivElement>(null);
  useEffect(() => {
    if (takesFocus && plan.data) container.current?.focus();
  }, [takesFocus, Boolean(plan.data)]);
  return (
    <div class="rollback" ref={container} tabIndex={-1}>
      <Card
        title={connector ? `Roll back to version ${version}` : `Restore version ${version}`}
        subtitle={plan.data && `Saves its settings as version ${plan.data.version}`}
      >
        <Loaded resource={plan}>{(data) => <RollbackForm {...props} plan={data} onOutdated={plan.reload} />}</Loaded>
      </Card>
    </div>
  );
}

function effectsOf(plan: RollbackResponse, { connector, latest }: Props): Effect[] {
  const hasSecrets = Object.entries(plan.config).some(
    ([name, value]) => value.includes('[hidden]') && !plan.missing_secrets.includes(name),
  );
  const tasks = connector?.health.tasks.length;
  const restart =
    tasks === 1
      ? '1 task restarts and continues from its current offsets.'
      : `${tasks} tasks restart and continue from their current offsets.`;
  const effects: (Effect | false)[] = [
    plan.lifted_rules !== undefined && {
      kind: 'bad',
      text: visible(`Sends values that are hidden now, by ${plan.lifted_rules.join(', ')}.`),
    },
    plan.missing_secrets.length > 0
      ? {
          kind: 'warn',
          icon: 'lock',
          text: 'The history never stores secrets. Enter them below, and the worker will validate the settings.',
        }
      : { kind: 'ok', text: `Version ${plan.restored_version} is still valid for the installed plugin.` },
    {
      kind: 'info',
      text: !connector
        ? 'The connector starts at once, and resumes from its stored offsets.'
        : tasks
          ? restart
          : 'The offsets do not change.',
    },
    hasSecrets && { kind: 'info', icon: 'lock', text: 'Hidden settings keep their present secrets.' },
    latest.apply_set !== null && {
      kind: 'warn',
      text: `This connector comes from the apply set ${visible(latest.apply_set)}. Change its file too, or the next apply will report a conflict.`,
    },
  ];
  return effects.filter((effect) => effect !== false);
}

function RollbackForm(props: Props & { plan: RollbackResponse; onOutdated(): void }) {
  const { name, connector, plan } = props;
  const [secrets, setSecrets] = useState<Config>({});
  const [note, setNote] = useState('');
  const [wantsReplay, setWantsReplay] = useState(false);
  const [state, setState] = useState<{ busy?: boolean; failure?: string }>({});
  const letters = plan.dead_letters;
  const replays = wantsReplay && letters?.replay_obstacle === null;
  const tries = letters !== undefined && connector?.health.summary.type === 'sink' && connector.canSeeRecords;
  const trial = useLoad((signal) => tryDeadLetters(name, signal, trialPatch(plan.changes)), [plan], { enabled: tries });

  async function submit(event: Event) {
    event.preventDefault();
    if (state.busy) return;
    setState({ busy: true });
    const navigate = navigateLater();
    const subject = `rollback of ${name}`;
    try {
      const saved = await rollBack(plan, { secrets, replay: replays }, note.trim());
      const replay = saved.dead_letters ? ` Replaying ${plural(saved.dead_letters.records, 'dead letter')}.` : '';
      toast(`Saved version ${saved.restored_version} as version ${saved.version}.${replay}`, 'ok', subject);
      props.onRolledBack();
      navigate(href.connector(name));
    } catch (error) {
      const isOutdated = toApiError(error).status === 412;
      setState({ failure: isOutdated ? undefined : errorMessage(error) });
      if (!isOutdated) return;
      // The card is replaced once the other change is known, so the message cannot be part of it.
      toast(
        'Someone has changed the connector meanwhile, so nothing was saved. Review the rollback again.',
        'warn',
        subject,
      );
      props.onOutdated();
    }
  }
  const effects = [...effectsOf(plan, props), ...queueEffect(plan, replays)];
  if (tries) effects.splice(1, 0, trialEffect(trial, 'its converters and transformations'));
  return (
    <form onSubmit={submit}>
      {props.showsChanges && connector && (
        <div class="rollback-changes">
          <ConfigDiff changes={plannedChanges(plan, replays)} />
        </div>
      )}
      <Effects effects={effects} />
      <SecretFields plan={plan} secrets={secrets} onChange={setSecrets} />
      <div class="save">
        {letters && <ReplayChoice letters={letters} checked={replays} onChange={setWantsReplay} />}
        <ErrorMessage message={state.failure} />
        <div class="row">
          <NoteInput value={note} onInput={setNote} />
          <Button write type="submit" variant="primary" icon="undo" busy={state.busy}>
            {connector ? 'Roll back' : 'Restore'}
          </Button>
        </div>
      </div>
    </form>
  );
}

/** Says what becomes of the dead letters if the restored version does not have their queue. */
function queueEffect(
  { restored_version: version, dead_letters: letters }: RollbackResponse,
  replays: boolean,
): Effect[] {
  if (!letters?.loses_queue) return [];
  const lack = `Version ${version} does not have the queue ${visible(letters.topic)}.`;
  const records = plural(letters.records, 'dead letter');
  return [
    replays
      ? { kind: 'info', text: `${lack} The connector keeps it for the replay.` }
      : { kind: 'warn', text: `${lack} The connector will no longer show or replay its ${records}.` },
  ];
}

function ReplayChoice({
  letters: { records, replay_obstacle: obstacle },
  checked,
  onChange,
}: {
  letters: RollbackDeadLetters;
  checked: boolean;
  onChange(checked: boolean): void;
}) {
  return (
    <label class="check-row">
      <input
        type="checkbox"
        checked={checked}
        disabled={obstacle !== null}
        onChange={(event) => onChange(event.currentTarget.checked)}
      />
      <span>
        Then replay the {plural(records, 'dead letter')}
        <span class="help">
          {obstacle === null
            ? 'Replayed records arrive late, so they can overwrite newer ones with the same key.'
            : `Not possible: ${visible(obstacle)}`}
        </span>
      </span>
    </label>
  );
}

function SecretFields({
  plan,
  secrets,
  onChange,
}: {
  plan: RollbackResponse;
  secrets: Config;
  onChange(secrets: Config): void;
}) {
  if (plan.missing_secrets.length === 0) return null;
  return (
    <div class="fields">
      {plan.missing_secrets.map((name) => (
        <label key={name}>
          <span class="label mono">{visible(name)}</span>
          <span class="input">
            <Icon name="lock" class="muted" />
            <input
              type="password"
              required
              autocomplete="new-password"
              value={secrets[name] ?? ''}
              onInput={(event) => onChange({ ...secrets, [name]: event.currentTarget.value })}
            />
          </span>
          {plan.config[name] !== '[hidden]' && (
            <span class="help">Enter the whole value, which was {visible(plan.config[name] ?? '')}</span>
          )}
        </label>
      ))}
    </div>
  );
}
