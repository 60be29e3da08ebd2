import { useEffect, useRef, useState } from 'preact/hooks';
import { errorMessage, toApiError } from '../../api/client';
import { useLoad } from '../../api/hooks';
import type { Config, HistoryEntry, RollbackResponse } from '../../api/types';
import { Button, Card, type Effect, Effects, ErrorMessage, Icon, Loaded, NoteInput, toast } from '../../components';
import { ConfigDiff } from '../../components/ConfigDiff';
import { plural } from '../../format';
import { href, keepPageOpen, navigateLater } from '../../router';
import { visible } from '../../visible';
import type { Connector } from '../connector';
import { trialEffect, tryDeadLetters } from '../dead-letters/trial';
import { trialPatch } from './entries';
import { planRollback, replayAfter, rollBack } from './rollback';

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
  const [replays, setReplays] = useState(false);
  const [state, setState] = useState<{ busy?: boolean; failure?: string }>({});
  const deadLetters = (connector?.health.summary.type === 'sink' && connector.health.summary.dead_letters) || 0;
  const tries = deadLetters > 0 && Boolean(connector?.canSeeRecords);
  const trial = useLoad((signal) => tryDeadLetters(name, signal, trialPatch(plan.changes)), [plan], { enabled: tries });

  async function submit(event: Event) {
    event.preventDefault();
    if (state.busy) return;
    setState({ busy: true });
    const navigate = navigateLater();
    try {
      const saved = await rollBack(plan, secrets, note.trim());
      toast(`Saved version ${saved.restored_version} as version ${saved.version}.`);
      props.onRolledBack();
      navigate(href.connector(name));
      if (replays) void replayAndReport(saved);
    } catch (error) {
      const isOutdated = toApiError(error).status === 412;
      setState({ failure: isOutdated ? undefined : errorMessage(error) });
      if (!isOutdated) return;
      // The card is replaced once the other change is known, so the message cannot be part of it.
      toast('Someone has changed the connector meanwhile, so nothing was saved. Review the rollback again.', 'warn');
      props.onOutdated();
    }
  }
  const effects = effectsOf(plan, props);
  if (tries) effects.splice(1, 0, trialEffect(trial, 'its converters and transformations'));
  return (
    <form onSubmit={submit}>
      {props.showsChanges && connector && (
        <div class="rollback-changes">
          <ConfigDiff changes={plan.changes} />
        </div>
      )}
      <Effects effects={effects} />
      <SecretFields plan={plan} secrets={secrets} onChange={setSecrets} />
      <div class="save">
        {deadLetters > 0 && (
          <label class="check-row">
            <input type="checkbox" checked={replays} onChange={(event) => setReplays(event.currentTarget.checked)} />
            <span>
              Then replay the {plural(deadLetters, 'dead letter')}
              <span class="help">
                Replayed records arrive late, so they can overwrite newer ones with the same key.
              </span>
            </span>
          </label>
        )}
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

function replayAndReport(saved: RollbackResponse): Promise<void> {
  return keepPageOpen(replayAfter(saved)).then(
    () => toast(`Started the replay of the dead letters of ${saved.name}.`),
    (error) => toast(errorMessage(error), 'bad'),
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
