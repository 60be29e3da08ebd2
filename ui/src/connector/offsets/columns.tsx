import type { Column } from '../../components';
import { visible } from '../../visible';
import { type OffsetRow, offsetText } from './positions';

/** A source can have any number of partitions, so tables show only this many. */
export const ROWS_MAX = 200;

export const PARTITION: Column<OffsetRow> = {
  header: 'Partition',
  wrap: true,
  cell: (row) => <code>{visible(row.name)}</code>,
};

export const OFFSET_COLUMNS: Column<OffsetRow>[] = [
  PARTITION,
  { header: 'Offset', wrap: true, cell: (row) => <code>{visible(offsetText(row.offset))}</code> },
];
