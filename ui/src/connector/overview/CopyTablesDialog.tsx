import { api, path } from '../../api/client';
import type { CopyTablesRequest, CopyTablesResponse } from '../../api/types';
import { ConfirmDialog, type Effect, toast } from '../../components';
import { listNames } from '../../format';
import { visible } from '../../visible';
import type { DialogProps } from '../connector';

/** Asks a source to copy these tables again, or else all of its tables. */
export function CopyTablesDialog({ connector, tables, onClose }: DialogProps & CopyTablesRequest) {
  async function copy(note: string) {
    const body: CopyTablesRequest = { tables };
    const url = path`connectors/${connector.name}/tables/copy`;
    const { waiting } = await api.post<CopyTablesResponse>(url, { body, note });

    toast(waiting ? `Requested the copy. Before it starts, ${waiting}.` : 'Requested the copy');
    connector.reload();
  }

  const effects: Effect[] = [
    { kind: 'warn', text: 'The source reads every row, and every consumer of its topic receives the row again.' },
  ];
  if (!tables) effects.push({ kind: 'warn', text: 'A failed task restarts, and a lost slot or position is replaced.' });

  return (
    <ConfirmDialog
      title={`Copy ${tables ? visible(listNames(tables)) : 'all tables'} again?`}
      confirmLabel="Copy again"
      effects={effects}
      withNote
      onConfirm={copy}
      onClose={onClose}
    />
  );
}
