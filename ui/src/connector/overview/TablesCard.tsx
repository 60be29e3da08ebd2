import { useState } from 'preact/hooks';
import { api, path } from '../../api/client';
import { type Resource, usePoll } from '../../api/hooks';
import type { CopyTablesRequest, DismissMarksRequest, TableList, TableView } from '../../api/types';
import {
  Ago,
  Button,
  Card,
  type Column,
  ConfirmDialog,
  CopyButton,
  Loaded,
  SearchInput,
  Table,
  Tag,
} from '../../components';
import { formatCount, plural, sentence, UNKNOWN } from '../../format';
import { href } from '../../router';
import { visible } from '../../visible';
import type { ConnectorProps, DialogProps } from '../connector';
import { CopyTablesDialog } from './CopyTablesDialog';
import { label, needsAttention, progressText, selectTables, toneOf, verificationText } from './tables';

const POLL_MS = 3000;
const FIRST_ROWS = 10;
const MORE_ROWS = 100;

const COLUMNS: Column<TableView>[] = [
  { header: 'Table', width: 200, wrap: true, cell: (table) => visible(table.name) },
  { header: 'State', width: 124, cell: (table) => <Tag tone={toneOf(table)}>{label(table.state)}</Tag> },
  { header: 'Rows copied', width: 150, numeric: true, cell: progressText },
  {
    header: 'Last change',
    width: 110,
    numeric: true,
    cell: ({ last_change_ms: time }) => <span class="muted">{time === null ? UNKNOWN : <Ago time={time} />}</span>,
  },
];

const VERIFIED: Column<TableView> = {
  header: 'Verified',
  width: 170,
  wrap: true,
  cell: ({ verification: result }) =>
    result && (
      <div>
        <p class={result.outcome === 'differs' ? 'warn' : undefined}>{verificationText(result)}</p>
        <p class="muted">
          <Ago time={result.time_ms} />
          {result.is_scheduled && ' · scheduled'}
        </p>
      </div>
    ),
};

interface TablesCardProps extends ConnectorProps {
  /** Shows the merged list of this copy, whose source is `connector`. */
  copy?: { name: string; canEdit: boolean };
}

function tablesUrl({ connector, copy }: TablesCardProps): string {
  return copy ? path`replications/${copy.name}/tables` : path`connectors/${connector.name}/tables`;
}

/** The tables that the connector reads or writes, if its plugin reports any. */
export function TablesCard(props: TablesCardProps) {
  const url = tablesUrl(props);
  const list = usePoll((signal) => api.get<TableList>(url, { signal }), POLL_MS, [url]);

  if (list.data?.tables.length) return <Tables {...props} list={{ ...list, data: list.data }} />;
  if (!props.copy) return null;

  return (
    <Card title="Tables">
      <Loaded resource={list}>{() => <p class="table-empty">The connectors report no tables at present.</p>}</Loaded>
    </Card>
  );
}

function Tables({ list, ...owner }: TablesCardProps & { list: Resource<TableList> & { data: TableList } }) {
  const { connector } = owner;
  const [search, setSearch] = useState('');
  const [limit, setLimit] = useState(FIRST_ROWS);
  const [dismissing, setDismissing] = useState<string[]>();
  const [copying, setCopying] = useState<CopyTablesRequest>();

  const { tables, missing } = list.data;
  const { canEdit } = owner.copy ?? connector;
  const canCopy = connector.canEdit && list.data.can_copy;
  const selected = selectTables(tables, search);
  const marked = selected.filter((table) => table.marks.length > 0).map((table) => table.name);
  const troubled = tables.filter(needsAttention).length;
  const facts = [
    plural(tables.length, 'table'),
    troubled > 0 && `${formatCount(troubled)} with a problem`,
    missing.length > 0 && `${plural(missing.length, 'worker')} did not respond`,
    list.error && 'out of date',
  ];

  const findings: Column<TableView> = {
    header: 'What is wrong',
    wrap: true,
    cell: (table) => <Findings {...owner} table={table} onDismiss={() => setDismissing([table.name])} />,
  };
  const copy: Column<TableView> = {
    header: '',
    width: 130,
    cell: (table) => (
      <CopyCell connector={connector} table={table} onCopy={() => setCopying({ tables: [table.name] })} />
    ),
  };
  const isVerified = tables.some((table) => table.verification);
  const columns = [...COLUMNS, ...(isVerified ? [VERIFIED] : []), findings, ...(list.data.can_copy ? [copy] : [])];

  const actions = (
    <>
      {canCopy && (
        <Button small write onClick={() => setCopying({})}>
          Copy all again…
        </Button>
      )}
      {canEdit && marked.length > 1 && (
        <Button small write onClick={() => setDismissing(marked)}>
          Dismiss {formatCount(marked.length)}…
        </Button>
      )}
      {(tables.length > FIRST_ROWS || search) && (
        <SearchInput label="Find a table" value={search} onInput={setSearch} />
      )}
    </>
  );
  const footer = selected.length > limit && (
    <Button small onClick={() => setLimit(limit + MORE_ROWS)}>
      Show {Math.min(MORE_ROWS, selected.length - limit)} more
    </Button>
  );
  const closeDialog = () => {
    setDismissing(undefined);
    setCopying(undefined);
    list.reload();
  };

  return (
    <Card title="Tables" subtitle={facts.filter(Boolean).join(' · ')} actions={actions} footer={footer}>
      <Table
        label="Tables"
        stacks
        minWidth={isVerified ? 1080 : 900}
        columns={columns}
        rows={selected.slice(0, limit)}
        rowKey={(table) => table.name}
        empty="No table matches."
      />
      {dismissing && <DismissDialog {...owner} tables={dismissing} onClose={closeDialog} />}
      {copying && <CopyTablesDialog connector={connector} tables={copying.tables} onClose={closeDialog} />}
    </Card>
  );
}

function CopyCell({ connector, table, onCopy }: ConnectorProps & { table: TableView; onCopy(): void }) {
  if (['copying', 'not_captured', 'unsupported'].includes(table.state)) return null;
  if (table.copy_requested_ms !== null) return <span class="muted">Copy requested</span>;
  if (!connector.canEdit) return null;

  return (
    <Button small write onClick={onCopy}>
      Copy again…
    </Button>
  );
}

function Findings({ connector, copy, table, onDismiss }: TablesCardProps & { table: TableView; onDismiss(): void }) {
  const { problem, statement, setting, marks } = table;

  return (
    <div class="table-findings">
      {problem && <p>{visible(sentence(problem))}</p>}
      {statement && (
        <p class="row">
          <code>{visible(statement)}</code>
          <CopyButton text={statement} label={`Copy the statement for ${visible(table.name)}`} />
        </p>
      )}
      {/* A merged list does not say which connector has the setting. */}
      {setting && !copy && connector.canEdit && (
        <a class="link" href={href.edit(connector.name, { setting })}>
          Edit {visible(setting)}
        </a>
      )}
      {marks.map((mark) => (
        <p key={mark.difference}>
          <b class="warn">{label(mark.difference)}:</b> {visible(mark.message)}{' '}
          <span class="muted">
            · <Ago time={mark.since_ms} />
          </span>
        </p>
      ))}
      {marks.length > 0 && (copy ?? connector).canEdit && (
        <Button small write onClick={onDismiss}>
          Dismiss…
        </Button>
      )}
    </div>
  );
}

function DismissDialog({ connector, copy, tables, onClose }: TablesCardProps & DialogProps & { tables: string[] }) {
  async function dismiss(note: string) {
    const body: DismissMarksRequest = { tables };
    await api.post(`${tablesUrl({ connector, copy })}/dismiss`, { body, note });
    connector.reload();
  }

  return (
    <ConfirmDialog
      title={`Dismiss the marks of ${tables.length > 1 ? plural(tables.length, 'table') : visible(tables[0] ?? '')}?`}
      confirmLabel="Dismiss"
      effects={[{ kind: 'warn', text: 'This does not repair the copy. The health stops reporting the difference.' }]}
      withNote
      onConfirm={dismiss}
      onClose={onClose}
    />
  );
}
