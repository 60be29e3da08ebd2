import { useEffect, useRef, useState } from 'preact/hooks';
import { api, errorMessage, path } from '../api/client';
import type { ReplicationPlan } from '../api/types';
import { Button, Dialog, ErrorMessage, NoteInput, toast } from '../components';
import { sentence } from '../format';
import type { CopyDialogProps } from './copy';
import { Input, PermissionFields, PrivateTopicsField, RuleFields } from './fields';
import { changedOptions, type OptionValues, toValues, withAddedTables } from './options';
import { hasChanges, Plan } from './Plan';
import { hasFailure, usePlan } from './use-plan';

function useChange({ copy, onClose }: CopyDialogProps, body: object, note: string) {
  const url = path`replications/${copy.name}`;
  const isOpen = useRef(true);
  useEffect(
    () => () => {
      isOpen.current = false;
    },
    [],
  );

  // Closing the dialog does not take back a request that has been sent.
  const reportIfClosed = (message: string) => isOpen.current || toast(sentence(message), 'bad');

  return usePlan(body, async (accepted) => {
    if (!accepted) return api.patch<ReplicationPlan>(url, { body, dryRun: true });

    // Someone else may have changed the copy since the user has reviewed the plan.
    const ifMatch = `"${accepted.version}"`;
    const applied = await api.patch<ReplicationPlan>(url, { body, note, ifMatch }).catch((error) => {
      reportIfClosed(errorMessage(error));
      throw error;
    });

    if (hasFailure(applied)) {
      reportIfClosed(`A check has failed, so the copy ${copy.name} was not changed.`);
      return applied;
    }

    toast(`Changed the copy ${copy.name}.`);
    copy.reload();
    if (isOpen.current) onClose();
    return applied;
  });
}

/** Edits the options of a copy. They can be applied only after the user has seen the difference. */
export function ChangeCopyDialog({ copy, onClose }: CopyDialogProps) {
  const { options, has_private_topics } = copy.details;
  const [original] = useState(() => toValues({ ...options, private_topics: has_private_topics }));
  const [values, setValues] = useState(original);
  const [added, setAdded] = useState('');
  const [note, setNote] = useState('');
  const change = (changes: Partial<OptionValues>) => setValues((former) => ({ ...former, ...changes }));

  const body = changedOptions(original, withAddedTables(values, added));
  const { plan, error, isStale, isReady, busy, test, apply } = useChange({ copy, onClose }, body, note.trim());
  const canApply = isReady && plan !== undefined && hasChanges(plan);

  const footer = (
    <>
      <Button onClick={onClose}>Cancel</Button>
      <Button variant={canApply ? undefined : 'primary'} busy={busy === 'test'} onClick={test}>
        Show the difference
      </Button>
      <Button
        write
        variant={canApply ? 'primary' : undefined}
        disabled={!canApply}
        busy={busy === 'apply'}
        onClick={apply}
      >
        Apply
      </Button>
    </>
  );
  return (
    <Dialog title={`Change the copy ${copy.name}`} wide onClose={onClose} footer={footer}>
      <form class="fields copy-fields" onSubmit={test}>
        {original.tables && (
          <Input label="Add tables" help="Keeps the present tables." wide value={added} onInput={setAdded} />
        )}
        <RuleFields values={values} stored={options} onChange={change} />
        <PermissionFields values={values} stored={options} onChange={change} />
        {!original.private_topics && <PrivateTopicsField values={values} onChange={change} />}
        {/* Enter submits only a form that has such a button. */}
        <button type="submit" hidden />
      </form>
      {plan && <Plan plan={plan} isStale={isStale} />}
      {canApply && <NoteInput value={note} onInput={setNote} />}
      <ErrorMessage message={error} />
    </Dialog>
  );
}
