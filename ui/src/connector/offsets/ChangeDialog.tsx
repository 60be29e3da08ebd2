import type { ComponentChildren } from 'preact';
import { useState } from 'preact/hooks';
import { useDebounced, useLoad } from '../../api/hooks';
import { stringifyJson } from '../../api/json';
import type { MoveOffsetsResponse, PartitionPreview } from '../../api/types';
import {
  type Column,
  ConfirmDialog,
  type Effect,
  Effects,
  ErrorMessage,
  Icon,
  Loading,
  Table,
  toast,
} from '../../components';
import { formatCount } from '../../format';
import { visible } from '../../visible';
import type { DialogProps } from '../connector';
import { changeOffsets, previewChange, type Target } from './change';
import { ROWS_MAX } from './columns';
import { formatInteger, integerOf, offsetText, partitionName } from './positions';

const COLUMNS: Column<PartitionPreview>[] = [
  { header: 'Partition', wrap: true, cell: (row) => <code>{visible(partitionName(row.partition))}</code> },
  {
    header: 'Change',
    wrap: true,
    cell: (row) => (
      <code>
        <span class="muted">{visible(offsetText(row.from))} →</span> {visible(offsetText(row.to))}
      </code>
    ),
  },
];

const SINK_COLUMNS: Column<PartitionPreview>[] = [
  ...COLUMNS,
  { header: 'Read again', width: 120, numeric: true, cell: (row) => formatInteger(integerOf(row.read_again)) },
  { header: 'Skipped', width: 120, numeric: true, cell: (row) => formatInteger(integerOf(row.left_out)) },
];

function effectsOf(
  { offsets: preview, state }: MoveOffsetsResponse,
  target: Target | undefined,
  isSink: boolean,
): Effect[] {
  const total = (field: 'read_again' | 'left_out') =>
    preview.reduce((sum, row) => sum + (integerOf(row[field]) ?? 0n), 0n);
  const records = (count: bigint) => `up to ${formatInteger(count)} ${count === 1n ? 'record' : 'records'}`;
  const effects: (Effect | false)[] = [
    total('left_out') > 0n && {
      kind: 'warn',
      text: `Skips ${records(total('left_out'))}, which the sink will not write.`,
    },
    target?.at === 'latest' && {
      kind: 'warn',
      text: 'Records that reach the topics until the offsets are moved can be skipped too.',
    },
    total('read_again') > 0n && {
      kind: 'warn',
      text: `Reads ${records(total('read_again'))} again, which can cause duplicates.`,
    },
    isSink &&
      preview.some((row) => row.read_again === undefined) && {
        kind: 'warn',
        text: 'For some partitions, it is not known how many records the sink would repeat or skip.',
      },
    !isSink && { kind: 'warn', text: 'The source continues from the new offsets, so it may repeat or skip records.' },
    preview.length > ROWS_MAX && {
      kind: 'info',
      text: `The table shows ${ROWS_MAX} of ${formatCount(preview.length)} partitions.`,
    },
    { kind: 'info', icon: 'flag', text: 'A savepoint is made first, with which you can undo the change.' },
    {
      kind: 'info',
      icon: 'stop',
      text:
        state === 'STOPPED'
          ? 'The connector stays stopped until you resume it.'
          : 'The connector is stopped for the change, and then returns to its present state. ' +
            'The worker completes this even if you close the page.',
    },
  ];
  return effects.filter((effect) => effect !== false);
}

interface Props extends DialogProps {
  title: string;
  confirmLabel: string;
  /** Undefined while the user's input is incomplete. */
  target: Target | undefined;
  /** Inputs or explanations above the preview. */
  children?: ComponentChildren;
}

/** Shows the dry run of an offset change, and carries it out. */
export function ChangeDialog({ connector, title, confirmLabel, target, children, onClose }: Props) {
  const { name, health } = connector;
  const isSink = health.summary.type === 'sink';
  const [isMoving, setIsMoving] = useState(false);
  const key = stringifyJson(target);
  const isSettled = useDebounced(key, 300) === key;
  const preview = useLoad(async (signal) => target && previewChange(name, target, signal), [key], {
    enabled: isSettled,
  });

  async function confirm(note: string) {
    if (!target) return;
    setIsMoving(true);
    try {
      const { savepoint, state } = await changeOffsets(name, target, note);
      const remark = state === preview.data?.state ? '' : ` Another request left the connector ${state.toLowerCase()}.`;
      toast(`Changed the offsets. The savepoint ${savepoint} undoes the change.${remark}`);
    } finally {
      setIsMoving(false);
      connector.reload();
    }
  }
  return (
    <ConfirmDialog
      title={title}
      confirmLabel={confirmLabel}
      danger
      wide
      withNote
      disabled={!preview.data}
      onConfirm={confirm}
      onClose={onClose}
    >
      {children}
      {target && !preview.data && !preview.error && <Loading rows={3} />}
      {preview.data && (
        <>
          <div class="boxed offsets-preview">
            <Table
              label="Offset changes"
              stacks
              columns={isSink ? SINK_COLUMNS : COLUMNS}
              rows={preview.data.offsets.slice(0, ROWS_MAX)}
              rowKey={(_, index) => index}
              empty="The connector has no offsets."
            />
          </div>
          <Effects effects={effectsOf(preview.data, target, isSink)} />
        </>
      )}
      <ErrorMessage message={preview.error?.message} />
      {isMoving && <Progress>Changing the offsets</Progress>}
    </ConfirmDialog>
  );
}

export function Progress({ children }: { children: string }) {
  return (
    <p class="row muted" role="status">
      <Icon name="spinner" class="spin" />
      {children}…
    </p>
  );
}
