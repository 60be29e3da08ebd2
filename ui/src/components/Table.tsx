import type { ComponentChildren } from 'preact';

export interface Column<Row> {
  /** An empty header marks a column of buttons. */
  header: string;
  /** In pixels. Columns without a width share the rest. */
  width?: number;
  numeric?: boolean;
  /** Wraps long text instead of cutting it off. */
  wrap?: boolean;
  cell(row: Row): ComponentChildren;
}

interface TableProps<Row> {
  label: string;
  columns: readonly Column<Row>[];
  rows: readonly Row[];
  rowKey(row: Row, index: number): string | number;
  /** Below this width in pixels, the table scrolls sideways. */
  minWidth?: number;
  /** On a phone, shows each row as a paragraph instead of scrolling. Numeric cells then repeat their header. */
  stacks?: boolean;
  /** Shown instead of a table without rows. */
  empty?: ComponentChildren;
}

export function Table<Row>({ label, columns, rows, rowKey, minWidth = 560, stacks, empty }: TableProps<Row>) {
  if (rows.length === 0 && empty) return typeof empty === 'string' ? <p class="table-empty">{empty}</p> : empty;
  const classOf = (column: Column<Row>) => (column.numeric ? 'num' : column.wrap ? 'wrapped' : undefined);
  return (
    <div class="scroll" role="group" aria-label={label} tabIndex={0}>
      <table aria-label={label} class={stacks ? 'stacks' : undefined} style={{ '--min-width': `${minWidth}px` }}>
        <thead>
          <tr>
            {columns.map((column, index) => (
              <th
                key={index}
                scope="col"
                class={classOf(column)}
                style={{ width: column.width && `${column.width}px` }}
              >
                {column.header || <span class="sr">Actions</span>}
              </th>
            ))}
          </tr>
        </thead>
        <tbody>
          {rows.map((row, rowIndex) => (
            <tr key={rowKey(row, rowIndex)}>
              {columns.map((column, index) => (
                <td key={index} class={classOf(column)} data-label={(column.numeric && column.header) || undefined}>
                  {column.cell(row)}
                </td>
              ))}
            </tr>
          ))}
        </tbody>
      </table>
    </div>
  );
}
