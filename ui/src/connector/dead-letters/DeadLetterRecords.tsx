import { useEffect, useState } from 'preact/hooks';
import { api, path } from '../../api/client';
import { useLoad } from '../../api/hooks';
import { type JsonNode, parseRecordsBody } from '../../api/json';
import type { DeadLetter, DeadLetterPage, RecordView } from '../../api/types';
import { Button, Card, Empty, Loaded, Segmented, Tag } from '../../components';
import { formatDateTime, simpleClassName } from '../../format';
import { Pane } from '../../records/RecordPane';
import { SingleRecord } from '../../records/StepView';
import { stageName } from '../../records/step-names';
import { visible, visibleLines } from '../../visible';
import type { ConnectorProps } from '../connector';
import { Facts } from '../Facts';
import { formatInteger, integerOf } from '../offsets/positions';
import { RovingList } from '../RovingList';
import { causeText } from './causes';

const PAGE_SIZE = 50;

const FILTERS = [
  { value: 'all', label: 'All' },
  { value: 'pending', label: 'Not replayed' },
] as const;

function positionText({ topic, partition, offset }: { topic: string; partition: number; offset: JsonNode }): string {
  return `${topic}-${partition} at ${formatInteger(integerOf(offset))}`;
}

/** `revision` changes when the queue does. */
export function DeadLetterRecords({ connector, revision }: ConnectorProps & { revision: string }) {
  const { name, canSeeRecords } = connector;
  const [filter, setFilter] = useState<'all' | 'pending'>('all');
  // The cursors that lead to the current page.
  const [cursors, setCursors] = useState<string[]>([]);
  const [chosen, setChosen] = useState<DeadLetter>();
  const query = {
    order: 'newest',
    limit: PAGE_SIZE,
    pending: filter === 'pending',
    content: canSeeRecords,
    cursor: cursors.at(-1),
  };
  const page = useLoad(
    (signal) =>
      api.get<DeadLetterPage>(path`connectors/${name}/dead-letters/records`, {
        query,
        signal,
        parse: parseRecordsBody,
      }),
    [name, filter, cursors],
  );
  useEffect(() => {
    if (page.data) page.reload();
  }, [revision]);
  const { records = [], next = null } = page.data ?? {};
  // A record that the user is reading stays open, even if newer ones push it off the page.
  const selected = chosen
    ? (records.find((each) => positionText(each) === positionText(chosen)) ?? chosen)
    : records[0];
  function turnTo(pages: string[]) {
    setCursors(pages);
    setChosen(undefined);
  }
  function changeFilter(value: typeof filter) {
    setFilter(value);
    turnTo([]);
  }
  const actions = (
    <>
      <Segmented label="Records to list" value={filter} options={FILTERS} onChange={changeFilter} />
      <Button small variant="quiet" icon="restart" label="Load the newest records" onClick={() => turnTo([])} />
    </>
  );
  const footer = (next || cursors.length > 0) && (
    <span class="row">
      Page {cursors.length + 1}
      <Button small class="push" disabled={cursors.length === 0} onClick={() => turnTo(cursors.slice(0, -1))}>
        Newer
      </Button>
      <Button small disabled={!next} onClick={() => next && turnTo([...cursors, next])}>
        Older
      </Button>
    </span>
  );
  return (
    <div class="list-and-details">
      <Card title="Records" actions={actions} footer={footer}>
        <Loaded resource={page}>
          {() =>
            selected ? (
              <RovingList
                label="Dead letter records"
                class="letters"
                items={records}
                selected={selected}
                itemKey={positionText}
                onSelect={setChosen}
              >
                {(letter) => <LetterRow letter={letter} />}
              </RovingList>
            ) : (
              <Empty icon="check" title={next ? 'No matching record on this page' : 'No matching records'} />
            )
          }
        </Loaded>
      </Card>
      {selected && <LetterDetails letter={selected} canSeeRecords={canSeeRecords} />}
    </div>
  );
}

function LetterRow({ letter }: { letter: DeadLetter }) {
  return (
    <>
      <span class="row">
        <span class="clip">{visible(positionText(letter.original ?? letter))}</span>
        {letter.replayed && <Tag>replayed</Tag>}
        {letter.left_out && <Tag>left out</Tag>}
        <small class="push num">{formatDateTime(letter.timestamp)}</small>
      </span>
      <small class="clip">{visible(causeText(letter))}</small>
    </>
  );
}

function LetterDetails({ letter, canSeeRecords }: { letter: DeadLetter; canSeeRecords: boolean }) {
  const { original, source, key = null, value = null, headers = [], timestamp, partition } = letter;
  const topic = original?.topic ?? source?.topic ?? letter.topic;
  const record: RecordView = { topic, key, value, headers, timestamp, partition, raw: true };
  const facts = {
    'Read from': original ? positionText(original) : source && `${source.partition} at ${source.offset}`,
    'Kept in': positionText(letter),
    Stage: stageName(letter.stage),
    Plugin: letter.class && simpleClassName(letter.class),
    Task: letter.task,
  };
  return (
    <Card
      class="letter"
      title="Dead letter"
      footer={
        !canSeeRecords && 'The content and the error message are not shown, because you do not have the records grant.'
      }
    >
      <Facts facts={facts} />
      {canSeeRecords && (
        <div class="record-panes">
          <SingleRecord words="Record of" subject={topic} record={record} />
          <Pane title="Error" label="Error">
            <span class="bad prose">{visibleLines(letter.trace ?? causeText(letter))}</span>
          </Pane>
        </div>
      )}
    </Card>
  );
}
