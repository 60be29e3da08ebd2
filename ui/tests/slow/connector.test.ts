import assert from 'node:assert/strict';
import { mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import type { Locator } from 'playwright-core';
import type { ConnectorHealth } from '../../src/api/types';
import { connectorPath } from '../support/api';
import { button, castingSink, confirm, openTab, pane, region, shows, showsHealth } from '../support/connector-view';
import { deadLetterQueue, fileSink, fileSource, templateSource } from '../support/connectors';
import { PHONE } from '../support/tab';
import { browserTest } from '../support/test';
import { waitFor } from '../support/wait';

const MARKUP = '<img src=x onerror=alert(1)>';

browserTest('a rollback is followed by the replay that was asked for', async ({ tab, page, api, cluster }) => {
  const file = cluster.file('undone');
  await api.produce('undone', ['{"n":1}']);
  await api.put('undone', { ...castingSink('undone', file), ...deadLetterQueue('undone.rejected') });
  await api.waitForHealth('undone', 'healthy');
  await api.patch('undone', { 'transforms.cast.spec': 'n:int64,code:int32' }, 'Store codes as numbers');
  await tab.open('#/connectors/undone');
  await waitFor('a rejection by the new version', async () => {
    await api.produce('undone', ['{"code":"early"}']);
    return (await api.get<ConnectorHealth>(connectorPath('undone', '/health'))).errors.length > 0;
  });
  await api.produce('undone', ['{"code":"late"}']);
  await page.getByRole('img', { name: /^Written .* version 2 at/ }).waitFor();
  await page.getByRole('link', { name: 'Roll back to version 1…' }).click();
  assert.deepEqual(await pane(page, 'Changed settings').locator('mark').allInnerTexts(), [',code:int32']);
  const rollback = region(page, 'Roll back to version 1');
  await shows(rollback, /(\d+) of \1 recent dead letters? pass/);
  await rollback.getByRole('checkbox', { name: /^Then replay/ }).check();
  await button(rollback, 'Roll back').click();
  await region(page, 'Pipeline').waitFor();
  await openTab(page, 'Dead letters');
  await shows(region(page, 'Replay'), /The replay is complete.* 0 rejected again/);
  assert.match(readFileSync(file, 'utf8'), /code=late/);
});

browserTest('a rollback does not overwrite a change that was not reviewed', async ({ tab, page, api, cluster }) => {
  tab.allowStatus(412);
  await api.put('raced', { ...fileSink('raced', cluster.file('raced')), remark: 'first' });
  await api.patch('raced', { remark: 'second' });
  await tab.open('#/connectors/raced/history?version=1');
  await shows(region(page, 'Roll back to version 1'), 'Saves its settings as version 3');
  // The other change arrives after the click, so that the page cannot have seen it.
  await page.route(
    /\/rollback$/,
    async (route) => {
      await api.patch('raced', { remark: 'third' });
      await route.continue();
    },
    { times: 1 },
  );
  await button(page, 'Roll back').click();
  await page.getByText('Someone has changed the connector meanwhile').waitFor();
  await shows(region(page, 'Roll back to version 1'), /as version 4.*remark = third/);
  assert.equal((await api.config('raced')).remark, 'third');

  await button(page, 'Roll back').click();
  await page.getByText('Saved version 1 as version 4').waitFor();
  assert.equal(await page.getByText('Someone has changed the connector meanwhile').count(), 0);
});

browserTest(
  'a replay that waits for a failed task is cancelled, and the task is restarted',
  async ({ tab, page, api, cluster }) => {
    await api.produce('waits', ['{"n":"bad"}']);
    await api.put('waits', { ...castingSink('waits', cluster.file('waits')), ...deadLetterQueue('waits.rejected') });
    await api.waitForHealth('waits', 'dead_letters');
    await api.patch('waits', { file: cluster.file(`missing/${MARKUP}`) });
    await tab.open('#/connectors/waits');
    await button(page, 'Show trace').click();
    await shows(pane(page, 'Trace'), MARKUP);
    await tab.assertAccessible();
    await tab.screenshot('connector trace');
    await page.keyboard.press('Escape');
    await openTab(page, 'Logs');
    await shows(page.getByRole('log'), MARKUP);

    await openTab(page, 'Dead letters');
    await button(page, 'Replay…').click();
    await shows(page.getByRole('dialog'), /Replays \d records? from waits.rejected/);
    await tab.assertAccessible();
    await tab.screenshot('connector replay dialog');
    await confirm(page, 'Replay');
    await shows(region(page, 'Replay'), 'The replay is waiting');
    await tab.assertAccessible();
    await tab.screenshot('connector replay');
    await button(page, 'Cancel replay…').click();
    await confirm(page, 'End the replay');
    await shows(region(page, 'Replay'), 'The replay was cancelled');

    await openTab(page, 'Overview');
    mkdirSync(cluster.file('missing'));
    await button(page, 'Restart task 0').click();
    await shows(page.getByRole('table', { name: 'Tasks' }), 'Running');
    await button(page, 'Restart').click();
    await confirm(page, 'Restart');
    await button(page, 'More actions').click();
    await page.getByRole('menuitem', { name: 'Stop…' }).click();
    await confirm(page, 'Stop');
    await showsHealth(page, 'Stopped');
    await openTab(page, 'History');
    await shows(
      page.getByRole('list', { name: 'History entries' }),
      /stopped the connector.*restarted the connector, task 0.*restarted task 0/,
    );
  },
);

browserTest(
  'a paused sink is rewound and stays paused, on a phone',
  { viewport: PHONE },
  async ({ tab, page, api, cluster }) => {
    tab.allowStatus(404);
    const file = cluster.file('rewound');
    await api.produce('rewound', ['{"n":1}', '{"n":2}']);
    await api.put('rewound', castingSink('rewound', file));
    await tab.open('#/connectors/rewound/offsets');
    await page.getByRole('row', { name: /^rewound-0 Offset 2 End 2 Behind 0/ }).waitFor();
    await button(page, 'Pause').click();
    await showsHealth(page, 'Paused');
    await button(page, 'Move…').click();
    await shows(page.getByRole('dialog'), 'Reads up to 2 records again');
    await confirm(page, 'Move offsets');
    await page.getByRole('row', { name: /^rewound-0 Offset 0 End 2 Behind 2/ }).waitFor();
    await showsHealth(page, 'Paused');
    await button(page, 'Resume').click();
    await waitFor('the records to be written again', () => readFileSync(file, 'utf8') === '{n=1}\n{n=2}\n'.repeat(2));
    await button(page, 'Reset…').click();
    await confirm(page, 'Reset offsets');
    await waitFor(
      'the records to be written a third time',
      () => readFileSync(file, 'utf8') === '{n=1}\n{n=2}\n'.repeat(3),
    );

    for (const name of ['Overview', 'Dead letters', 'Logs', 'Offsets', 'Configuration', 'History']) {
      await openTab(page, name);
      await page.getByRole('status', { name: 'Loading' }).first().waitFor({ state: 'detached' });
      await tab.assertFitsWidth();
    }
  },
);

browserTest('a change that the plugin rejects leaves the connector running', async ({ tab, page, api, cluster }) => {
  tab.allowStatus(400);
  const file = cluster.file('refused');
  writeFileSync(file, 'line\n');
  await api.put('refused', fileSource('refused', file));
  await tab.open('#/connectors/refused/offsets');
  await button(page, /^Change the offset of/).click();
  await page.getByLabel('New offset').fill('{"position": -1}');
  await button(page, 'Change offset').click();
  await shows(page.getByRole('dialog').getByRole('alert'), 'The offsets were not changed: ');
  await api.waitForHealth('refused', 'healthy');
});

browserTest(
  'figures and lines of a missing worker are shown as missing',
  { cluster: { kafkaWorkers: 2 } },
  async ({ tab, page, api, cluster }) => {
    const other = cluster.worker(1);
    await api.put('spread', { ...templateSource('spread', 'users'), 'tasks.max': '4' });
    await tab.open('#/connectors/spread');

    // A frozen worker is missing only for the few seconds until it is evicted, so a busy machine may need another try.
    const whileFrozen = (tabName: string, expected: Locator) =>
      waitFor(`the tab ${tabName} to show the missing worker`, async () => {
        await openTab(page, 'Overview');
        await page
          .getByRole('row', { name: other.id })
          .filter({ hasText: 'Running', hasNotText: '–' })
          .first()
          .waitFor();
        other.process.freeze();
        await openTab(page, tabName);
        const isShown = await expected
          .first()
          .waitFor({ timeout: 8000 })
          .then(
            () => true,
            () => false,
          );
        other.process.thaw();
        return isShown;
      });
    await whileFrozen('Overview', region(page, 'Written').filter({ hasText: '– records/s' }));
    await whileFrozen('Logs', page.getByText(`The lines of ${other.id} are missing`));
  },
);

browserTest(
  'a connector can be read but not changed without Kafka',
  { cluster: { kafkaWorkers: 1 } },
  async ({ tab, page, api, cluster }) => {
    tab.allowStatus(503);
    await api.put('cut-off', templateSource('cut-off', 'users'));
    await tab.open('#/connectors/cut-off');
    await showsHealth(page, 'Healthy');

    await cluster.broker?.kill();
    await showsHealth(page, 'Unknown');
    await waitFor('writes to be disabled', () => button(page, 'Pause').isDisabled());
    await tab.screenshot('connector without Kafka');
    await openTab(page, 'Offsets');
    await shows(region(page, 'Offsets'), 'Temporarily unavailable');
    await tab.assertAccessible();
    await tab.screenshot('connector offsets without Kafka');
    await openTab(page, 'Configuration');
    await shows(page.getByRole('table', { name: 'Settings' }), 'DatagenSource');
  },
);

browserTest('a restart from the overview leaves a stopped connector stopped', async ({ tab, page, api, cluster }) => {
  await api.put('rests', fileSink('rests', cluster.file('rests')));
  await api.setState('rests', 'stop');
  await api.waitForHealth('rests', 'stopped');
  await tab.open('#/');

  await page.getByRole('checkbox', { name: /rests/ }).check();
  await button(page, 'Restart').click();
  await shows(page.getByRole('dialog'), 'rests stays stopped until you resume it.');
  await tab.screenshot('overview restart of a stopped connector');
  await confirm(page, 'Restart');
  await shows(page.locator('.toasts'), /^rests stays stopped until you resume it\.$/);

  await tab.open('#/connectors/rests/history');
  await page.getByText('Requested a restart, but the connector stays stopped').waitFor();
});
