// The buttons that control a connector as a whole, and their dialogs.

import { useState } from 'preact/hooks';
import { api, path } from '../api/client';
import { useAction } from '../api/hooks';
import { Button, ConfirmDialog, type Effect, Menu, type MenuItem, Segmented, toast } from '../components';
import { plural } from '../format';
import { href } from '../router';
import { type ConnectorProps, type DialogProps, isIdle } from './connector';
import { useDropResources } from './DropResources';

export function Actions({ connector }: ConnectorProps) {
  const { name, health, canEdit } = connector;
  const [dialog, setDialog] = useState<'restart' | 'stop' | 'delete'>();
  const setState = useAction(async (action: 'pause' | 'resume') => {
    await api.put(path`connectors/${name}/${action}`);
    toast(`${action === 'pause' ? 'Paused' : 'Resumed'} ${name}.`);
    connector.reload();
  });
  if (!connector.canOperate) return null;

  const { state } = health.connector;
  const canResume = isIdle(connector);
  const items: MenuItem[] = [];
  // The status of a failed connector does not say whether it should be running.
  if (state === 'FAILED' && !canResume)
    items.push({ label: 'Resume', icon: 'play', write: true, onSelect: () => setState.run('resume') });
  if (state === 'STOPPED')
    items.push({ label: 'Pause', icon: 'pause', write: true, onSelect: () => setState.run('pause') });
  else items.push({ label: 'Stop…', icon: 'stop', write: true, onSelect: () => setDialog('stop') });
  if (canEdit) {
    items.push({ label: 'Duplicate', icon: 'copy', write: true, href: href.create({ copy: name }) });
    items.push({ label: 'Delete…', icon: 'trash', danger: true, write: true, onSelect: () => setDialog('delete') });
  }
  const props = { connector, onClose: () => setDialog(undefined) };
  return (
    <>
      <Button
        write
        icon={canResume ? 'play' : 'pause'}
        busy={setState.busy}
        onClick={() => setState.run(canResume ? 'resume' : 'pause')}
      >
        {canResume ? 'Resume' : 'Pause'}
      </Button>
      <Button write icon="restart" disabled={state === 'STOPPED'} onClick={() => setDialog('restart')}>
        Restart
      </Button>
      {canEdit && (
        <Button write icon="edit" href={href.edit(name)}>
          Edit
        </Button>
      )}
      <Menu label="More actions" icon="more" iconOnly items={items} />
      {dialog === 'restart' && <RestartDialog {...props} />}
      {dialog === 'stop' && <StopDialog {...props} />}
      {dialog === 'delete' && <DeleteDialog {...props} />}
    </>
  );
}

export function RestartDialog({ connector, onClose }: DialogProps) {
  const { name, health } = connector;
  const { total, failed } = health.summary.tasks;
  const hasFailed = health.connector.state === 'FAILED';
  const [hasChoice] = useState(failed > 0 || hasFailed);
  const [scope, setScope] = useState<'failed' | 'all'>(hasChoice ? 'failed' : 'all');
  const onlyFailed = scope === 'failed';
  const tasks = plural(onlyFailed ? failed : total, onlyFailed ? 'failed task' : 'task');
  const effects: Effect[] = [
    {
      kind: 'info',
      icon: 'restart',
      text: `Restarts ${onlyFailed && !hasFailed ? '' : 'the connector and '}${tasks}.`,
    },
    { kind: 'info', text: 'Tasks continue from their committed offsets.' },
  ];
  async function restart(note: string) {
    await api.post(path`connectors/${name}/restart`, { query: { includeTasks: true, onlyFailed }, note });
    toast(`Restarted ${name}.`);
    connector.reload();
  }
  return (
    <ConfirmDialog
      title={`Restart ${name}?`}
      confirmLabel="Restart"
      effects={effects}
      withNote
      onConfirm={restart}
      onClose={onClose}
    >
      {hasChoice && (
        <div>
          <Segmented
            label="What to restart"
            value={scope}
            options={[
              { value: 'failed', label: 'Only what has failed' },
              { value: 'all', label: 'Everything' },
            ]}
            onChange={setScope}
          />
        </div>
      )}
    </ConfirmDialog>
  );
}

function StopDialog({ connector, onClose }: DialogProps) {
  const { name, health } = connector;
  const effects: Effect[] = [
    { kind: 'warn', text: `Shuts down ${plural(health.tasks.length, 'task')}. No records flow until you resume it.` },
    {
      kind: 'info',
      text: 'The configuration and the offsets are kept. A running replay of dead letters is cancelled.',
    },
  ];
  async function stop(note: string) {
    await api.put(path`connectors/${name}/stop`, { note });
    toast(`Stopped ${name}.`);
    connector.reload();
  }
  return (
    <ConfirmDialog
      title={`Stop ${name}?`}
      confirmLabel="Stop"
      effects={effects}
      withNote
      onConfirm={stop}
      onClose={onClose}
    />
  );
}

function DeleteDialog({ connector, onClose }: DialogProps) {
  const { name, health } = connector;
  const drop = useDropResources();
  async function preview(signal: AbortSignal): Promise<Effect[]> {
    await drop.find(name, signal);
    await api.delete(path`connectors/${name}`, { dryRun: true, query: { secrets: 'hidden' }, signal });
    return [
      { kind: 'warn', text: `Stops ${plural(health.tasks.length, 'task')} and removes the configuration.` },
      { kind: 'info', text: 'Topics, offsets and savepoints are kept. A connector with this name resumes from them.' },
      { kind: 'info', icon: 'undo', text: 'To restore it from the history, you will have to enter its secrets again.' },
    ];
  }
  async function remove(note: string) {
    await api.delete(path`connectors/${name}`, { note, query: drop.query });
    toast(`Deleted ${name}.`);
    connector.reload();
  }
  return (
    <ConfirmDialog
      title={`Delete ${name}?`}
      confirmLabel="Delete"
      danger
      preview={preview}
      withNote
      onConfirm={remove}
      onClose={onClose}
    >
      {drop.control}
    </ConfirmDialog>
  );
}
