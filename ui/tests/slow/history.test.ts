import assert from 'node:assert/strict';
import { button, region, shows } from '../support/connector-view';
import { fileSink } from '../support/connectors';
import { browserTest } from '../support/test';

browserTest('the history and the activity are paged without gaps', async ({ tab, page, api, cluster }) => {
  const [first, last] = [1, 105];
  const config = fileSink('long', cluster.file('long'));
  const asCi = api.as('ci');
  await asCi.call('POST', '/connectors', { name: 'long', config, initial_state: 'STOPPED' });
  for (let version = first + 1; version <= last; version++) await asCi.patch('long', { remark: String(version) });
  const versionsIn = (text: string) => [...text.matchAll(/version (\d+)/g)].map(([, version]) => Number(version));
  const downFrom = (version: number) => Array.from({ length: version }, (_, index) => version - index);

  await tab.open('#/connectors/long/history');
  const list = page.getByRole('list', { name: 'History entries' });
  await button(page, 'Load older entries').click();
  await shows(list, 'saved version 10remark');
  // A new entry must not displace the pages that have been loaded.
  await asCi.patch('long', { remark: 'newest' });
  await shows(list, `saved version ${last + 1}`);
  await button(page, 'Load older entries').click();
  await shows(list, 'created the connector');
  assert.deepEqual(versionsIn(await list.innerText()), downFrom(last + 1));
  assert.equal(await button(page, 'Load older entries').count(), 0);
  await list.getByRole('button', { name: 'created the connector' }).click();

  await tab.open('#/activity?kind=changes&user=ci');
  const table = page.getByRole('table', { name: 'Activity' });
  await shows(table, `version ${last + 1}`);
  const newest = versionsIn(await table.innerText());
  await page.getByRole('link', { name: 'Older' }).click();
  await table.getByText(`version ${last + 1}`).waitFor({ state: 'detached' });
  const oldest = table.getByRole('row').filter({ hasText: /long.*version 1(?!\d)/ });
  await oldest.waitFor();
  const rows = await table.getByRole('row').filter({ hasText: 'long' }).allInnerTexts();
  assert.deepEqual([...newest, ...versionsIn(rows.join('\n'))], downFrom(last + 1));

  // The link leads to a version that is two pages back.
  await oldest.getByRole('link', { name: 'long' }).click();
  await shows(region(page, 'Roll back to version 1'), `as version ${last + 2}`);
  await tab.screenshot('connector linked version');
});
