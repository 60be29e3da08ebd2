import type { ComponentChildren } from 'preact';
import { useEffect, useRef } from 'preact/hooks';
import type { RecordView } from '../api/types';
import { visible } from '../visible';
import type { RecordLine } from './record-lines';
import './records.css';

const LINES_MAX = 2000;

interface PaneProps {
  title: ComponentChildren;
  /** The title as plain text. */
  label: string;
  note?: string;
  children: ComponentChildren;
}

/** A titled, scrollable block of text. It scrolls to the first changed line when it gets another label. */
export function Pane({ title, label, note, children }: PaneProps) {
  const code = useRef<HTMLPreElement>(null);
  useEffect(() => {
    const [box, line] = [code.current, code.current?.querySelector<HTMLElement>('.add, .del')];
    if (box) box.scrollTop = line && line.offsetTop > box.clientHeight - 40 ? line.offsetTop - box.clientHeight / 2 : 0;
  }, [label]);
  return (
    <div class="record-pane">
      <h3 class="row">
        <span class="clip">{title}</span>
        <span class="push">{note}</span>
      </h3>
      <pre class="code" ref={code} role="group" aria-label={label} tabIndex={0}>
        {children}
      </pre>
    </div>
  );
}

interface LinesProps {
  record: RecordView;
  lines: RecordLine[];
  /** How changed lines are highlighted. */
  tone?: 'add' | 'del';
}

/** The content of a record, for use in a `Pane`. */
export function RecordLines({ record, lines, tone }: LinesProps) {
  return (
    <>
      {record.truncated && <span class="warn prose">Parts of this record are not shown.</span>}
      {lines.slice(0, LINES_MAX).map((line, index) => (
        <span key={index} class={line.isChanged ? tone : line.isBracket ? 'muted' : undefined}>
          <span class="muted">{visible(line.prefix)}</span>
          {line.isChanged && !line.isBracket ? <mark>{visible(line.text)}</mark> : visible(line.text)}
          {line.hasComma && ','}
          {line.showsType && line.type && <i class="muted">{`  ${visible(line.type)}`}</i>}
        </span>
      ))}
      {lines.length > LINES_MAX && <span class="warn prose">{lines.length - LINES_MAX} more lines are not shown.</span>}
    </>
  );
}
