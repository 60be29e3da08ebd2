import { useState } from 'preact/hooks';
import { errorMessage, toApiError } from '../api/client';
import { useCluster } from '../cluster/cluster';
import { Button, Card, type Effect, Effects, ErrorMessage, Icon, NoteInput, toast } from '../components';
import { ConfigDiff } from '../components/ConfigDiff';
import { plural } from '../format';
import { href, navigateLater } from '../router';
import { visible } from '../visible';
import { ConflictDialog } from './ConflictDialog';
import { DryRun } from './DryRun';
import { type ConcurrentChange, loadConcurrentChange, type StoredConnector, save } from './requests';
import { maskChanges } from './settings';
import type { Editor } from './use-editor';

const DELETED = 'The connector has been deleted. To keep your settings, copy them from the JSON view.';

interface Props {
  editor: Editor;
  hasSyntaxError: boolean;
  onShowError(): void;
}

/** Shows what saving would change and do, and saves. */
export function Review({ editor, hasSyntaxError, onShowError }: Props) {
  const { connector, changes, settings } = editor;
  const version = connector?.summary?.changed?.version;
  const amount = changes.length === 0 ? 'No changes' : plural(changes.length, connector ? 'change' : 'setting');
  return (
    <Card class="review" title="Review" subtitle={version ? `${amount} to version ${version}` : amount}>
      <div class="review-body">
        {changes.length > 0 && <ConfigDiff changes={maskChanges(changes, settings)} />}
        <DryRun editor={editor} />
        <h3>When you save</h3>
        <Effects effects={effectsOfSaving(connector)} />
      </div>
      <SaveBar editor={editor} hasSyntaxError={hasSyntaxError} onShowError={onShowError} />
    </Card>
  );
}

function effectsOfSaving(connector: StoredConnector | undefined): Effect[] {
  if (!connector) {
    return [
      { kind: 'info', icon: 'play', text: 'The connector starts at once.' },
      { kind: 'info', text: 'If a deleted connector had this name, its offsets are used.' },
    ];
  }
  const { health, changed } = connector.summary ?? {};
  const isIdle = health === 'paused' || health === 'stopped';
  const restart = isIdle ? `The connector stays ${health}.` : 'The connector restarts and keeps its offsets.';
  return [
    { kind: 'info', icon: 'restart', text: restart },
    {
      kind: 'info',
      icon: 'undo',
      text: `${changed ? `Version ${changed.version}` : 'This version'} stays in the history.`,
    },
  ];
}

function SaveBar({ editor, hasSyntaxError, onShowError }: Props) {
  const { connector, draft } = editor;
  const cluster = useCluster();
  const [note, setNote] = useState('');
  const [isSaving, setSaving] = useState(false);
  const [failure, setFailure] = useState<{ draft: unknown; message: string }>();
  const [conflict, setConflict] = useState<ConcurrentChange>();
  const canSave = editor.changes.length > 0 && !editor.isInvalid && !hasSyntaxError;

  async function trySave() {
    const navigate = navigateLater();
    try {
      const { name } = await save(connector, draft, note);
      toast(`${connector ? 'Saved' : 'Created'} ${visible(name)}.`);
      cluster.reload();
      navigate(href.connector(name));
    } catch (error) {
      if (!connector || toApiError(error).status !== 412) throw error;
      setConflict(await loadConcurrentChange(connector));
    }
  }
  async function submit(event: Event) {
    event.preventDefault();
    if (!canSave || isSaving) return;
    setSaving(true);
    setFailure(undefined);
    await trySave().catch((error) => {
      setFailure({ draft, message: connector && toApiError(error).status === 404 ? DELETED : errorMessage(error) });
    });
    setSaving(false);
  }

  const version = connector?.summary?.changed?.version;
  return (
    <>
      <form class="save" onSubmit={submit}>
        <ErrorMessage message={failure?.draft === draft ? failure.message : undefined} />
        <NoteInput value={note} onInput={setNote} />
        <div class="row wrap">
          <span role="status">
            <Verdict editor={editor} hasSyntaxError={hasSyntaxError} onShowError={onShowError} />
          </span>
          <Button class="push" href={connector ? href.connector(connector.name) : href.overview()}>
            Cancel
          </Button>
          <Button type="submit" variant="primary" write busy={isSaving} disabled={!canSave}>
            {connector ? (version ? `Save version ${version + 1}` : 'Save') : 'Create connector'}
          </Button>
        </div>
      </form>
      {conflict && <ConflictDialog change={conflict} editor={editor} onClose={() => setConflict(undefined)} />}
    </>
  );
}

function Verdict({ editor: { settings, validation }, hasSyntaxError, onShowError }: Props) {
  const invalid = settings.filter((setting) => setting.errors.length > 0);
  if (hasSyntaxError || invalid.length > 0) {
    const isAwaited = !hasSyntaxError && invalid.every((setting) => setting.isAwaited);
    const errors = hasSyntaxError ? 'the syntax' : plural(invalid.length, 'error');
    return (
      <button type="button" class={`verdict ${isAwaited ? 'accent' : 'bad'}`} onClick={onShowError}>
        <Icon name={isAwaited ? 'info' : 'cross'} />
        {isAwaited ? `Fill in ${plural(invalid.length, 'setting')}` : `Fix ${errors} to save`}
      </button>
    );
  }
  const warnings = settings.filter((setting) => setting.warnings.length > 0).length;
  const [tone, icon, text] = !validation.isCurrent
    ? (['muted', 'clock', 'Not validated yet'] as const)
    : validation.failure
      ? (['warn', 'alert', 'Not validated'] as const)
      : warnings > 0
        ? (['warn', 'alert', plural(warnings, 'warning')] as const)
        : (['ok', 'check', 'Valid'] as const);
  return (
    <span class={`verdict ${tone}`}>
      <Icon name={icon} />
      {text}
    </span>
  );
}
