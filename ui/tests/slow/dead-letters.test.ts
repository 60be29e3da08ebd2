import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import type { DeadLetterSummary } from '../../src/api/types';
import { type Api, connectorPath } from '../support/api';
import { button, castingSink, confirm, fillTime, openTab, pane, region, shows } from '../support/connector-view';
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

browserTest(
  'a replay since a time leaves records out, which are replayed alone',
  async ({ tab, page, api, cluster }) => {
    const file = cluster.file('scoped');
    await api.produce('scoped', ['{"n":"a"}', '{"n":"b"}']);
    const between = await nextSecond();
    await api.produce('scoped', ['{"n":"c"}']);
    await reject(api, 'scoped', file, 3);
    await api.patch('scoped', { 'transforms.cast.spec': 'n:string' });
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
    await shows(region(page, 'Dead letters'), '2 not replayed, of which 2 left out by a replay');
    await page.getByRole('list', { name: 'Dead letter records' }).getByText('left out').nth(1).waitFor();
    await tab.screenshot('connector dead letters left out');

    await button(page, 'Replay…').click();
    await button(dialog, 'Left out earlier').click();
    await shows(dialog, 'Replays 2 records');
    await tab.screenshot('connector replay of records left out');
    await confirm(page, 'Replay');
    await shows(region(page, 'Replay'), /The replay is complete.*2 of 2 records: 2 written/);

    await button(page, 'Replay…').click();
    await shows(dialog, 'Replays 0 records');
    assert.ok(await button(dialog, 'Replay').isDisabled());
    await button(dialog, 'All, even if replayed').click();
    await shows(dialog, 'Replays 3 records');
    await confirm(page, 'Replay');
    await shows(region(page, 'Replay'), /The replay is complete.*3 of 3 records: 3 written/);
    assert.equal(readFileSync(file, 'utf8'), '{n=c}\n{n=a}\n{n=b}\n{n=a}\n{n=b}\n{n=c}\n');
  },
);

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

browserTest('new dead letters appear in the list, with their text as it is', async ({ tab, page, api, cluster }) => {
  await api.produce('growing', ['zeta']);
  await reject(api, 'growing', cluster.file('growing'), 1);
  await tab.open('#/connectors/growing/dead-letters');
  await shows(pane(page, 'Record of growing'), /^zeta$/);

  await api.produce('growing', ['eta']);
  await shows(pane(page, 'Record of growing'), /^eta$/);
  await tab.screenshot('connector dead letter that is not JSON');
});

browserTest('a rollback keeps the queue for a replay, or says why it cannot', async ({ tab, page, api, cluster }) => {
  const file = cluster.file('unqueued');
  await api.produce('unqueued', ['{"n":1}']);
  await api.put('unqueued', { ...castingSink('unqueued', file), 'transforms.cast.spec': 'n:string' });
  await api.waitForHealth('unqueued', 'healthy');
  await api.patch('unqueued', { ...castingSink('unqueued', file), ...deadLetterQueue('unqueued.rejected') });
  await waitFor('a rejection by the new version', async () => {
    await api.produce('unqueued', ['{"n":"a"}']);
    return (await api.get<DeadLetterSummary>(connectorPath('unqueued', '/dead-letters'))).records > 0;
  });
  await api.setState('unqueued', 'pause');
  await tab.open('#/connectors/unqueued/history?version=1');

  const rollback = region(page, 'Roll back to version 1');
  const replay = rollback.getByRole('checkbox', { name: /^Then replay/ });
  await shows(rollback, /will no longer show or replay its.*Not possible: .*PAUSED; resume it first/);
  assert.ok(await replay.isDisabled());
  await tab.screenshot('connector rollback of a paused sink');

  await api.setState('unqueued', 'resume');
  await replay.check();
  await shows(rollback, 'The connector keeps it for the replay');
  await tab.screenshot('connector rollback that keeps the queue');
  await button(rollback, 'Roll back').click();
  await region(page, 'Pipeline').waitFor();
  await openTab(page, 'Dead letters');
  await shows(region(page, 'Replay'), /The replay is complete.*[1-9]\d* written, 0 rejected again/);
});
