import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import type { ConnectorHealth, DeadLetterSummary } from '../../src/api/types';
import { runsVersion } from '../../src/connector/history/rollback';
import { type Api, connectorPath } from '../support/api';
import { button, castingSink, confirm, fillTime, pane, region, shows } from '../support/connector-view';
import { deadLetterQueue } from '../support/connectors';
import { browserTest } from '../support/test';
import { nextSecond, waitFor } from '../support/wait';

/** Starts a sink for the topic `name`, and waits until it has rejected `count` records. */
async function reject(api: Api, name: string, file: string, count: number): Promise<void> {
  await api.put(name, { ...castingSink(name, file), ...deadLetterQueue(`${name}.rejected`) });
  await api.waitForHealth(name, 'dead_letters');
  await waitFor('the dead letters to be stored', async () => {
    return (await api.get<DeadLetterSummary>(connectorPath(name, '/dead-letters'))).records === count;
  });
}

browserTest('dead letters are replayed since a time, and then all of them', async ({ tab, page, api, cluster }) => {
  const file = cluster.file('scoped');
  await api.produce('scoped', ['{"n":"a"}', '{"n":"b"}']);
  const between = await nextSecond();
  await api.produce('scoped', ['{"n":"c"}']);
  await reject(api, 'scoped', file, 3);
  await api.patch('scoped', { 'transforms.cast.spec': 'n:string' });
  await waitFor('the fix to be running', async () => {
    return runsVersion(await api.get<ConnectorHealth>(connectorPath('scoped', '/health')), 2);
  });
  await tab.open('#/connectors/scoped/dead-letters');

  const dialog = page.getByRole('dialog');
  await button(page, 'Replay…').click();
  await shows(dialog, 'Replays 3 records');
  await button(dialog, 'Since a time').click();
  await fillTime(dialog.getByLabel('Earliest record timestamp'), between);
  await shows(dialog, /Replays 1 record .*Leaves out 2 records/);
  await tab.screenshot('connector replay since a time');
  await confirm(page, 'Replay');
  await shows(region(page, 'Replay'), /The replay is complete.*1 of 1 record: 1 written/);
  assert.equal(readFileSync(file, 'utf8'), '{n=c}\n');

  await button(page, 'Replay…').click();
  await shows(dialog, 'Replays 0 records');
  assert.ok(await button(dialog, 'Replay').isDisabled());
  await button(dialog, 'All, even if replayed').click();
  await shows(dialog, 'Replays 3 records');
  await confirm(page, 'Replay');
  await shows(region(page, 'Replay'), /The replay is complete.*3 of 3 records: 3 written/);
  assert.equal(readFileSync(file, 'utf8'), '{n=c}\n{n=a}\n{n=b}\n{n=c}\n');
});

browserTest('the pages of dead letters list each record once', async ({ tab, page, api, cluster }) => {
  const offsets = Array.from({ length: 110 }, (_, offset) => offset);
  await api.produce(
    'paged',
    offsets.map((offset) => `{"n":"bad ${offset}"}`),
  );
  await reject(api, 'paged', cluster.file('paged'), offsets.length);
  await tab.open('#/connectors/paged/dead-letters');

  const list = page.getByRole('list', { name: 'Dead letter records' });
  const listed: number[] = [];
  for (const newest of [109, 59, 9]) {
    if (listed.length > 0) await button(page, 'Older').click();
    await shows(pane(page, 'Record of paged'), `"bad ${newest}"`);
    for (const [, offset] of (await list.innerText()).matchAll(/^paged-0 at (\d+)/gm)) listed.push(Number(offset));
    await tab.screenshot(`connector dead letters from ${newest}`);
  }
  assert.deepEqual(listed, offsets.toReversed());
  assert.ok(await button(page, 'Older').isDisabled());
  await button(page, 'Newer').click();
  await shows(pane(page, 'Record of paged'), '"bad 59"');
  await button(page, 'Load the newest records').click();
  await shows(pane(page, 'Record of paged'), '"bad 109"');
});
