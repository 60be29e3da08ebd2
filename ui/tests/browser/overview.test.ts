import assert from 'node:assert/strict';
import { mkdir, readFile, rm, writeFile } from 'node:fs/promises';
import type { Page } from 'playwright-core';
import type { ConnectorStatus, HistoryPage, Overview } from '../../src/api/types';
import { fileSink, templateSource } from '../support/connectors';
import { browserTest, type Fixture } from '../support/test';
import { waitFor } from '../support/wait';

const MARKUP = 'list-<img src=x>&/?#%';

const table = (page: Page) => page.getByRole('table', { name: 'Connectors' });
const row = (page: Page, name: string) => table(page).getByRole('row').filter({ hasText: name });
const listed = async (page: Page) => (await table(page).getByRole('link').allInnerTexts()).join();
const waitForRows = (page: Page, ...names: string[]) =>
  waitFor(`the rows ${names}`, async () => (await listed(page)) === names.join());

async function createSources({ api }: Pick<Fixture, 'api'>, ...names: string[]): Promise<void> {
  for (const name of names) await api.put(name, templateSource('overview', 'users', 1));
  for (const name of names) await api.waitForHealth(name, 'healthy');
}

/** Makes the page press a key as soon as it has rendered `selector`, which is before the browser paints it. */
async function pressWhenRendered(page: Page, selector: string, key: string, { ctrlKey = false } = {}): Promise<void> {
  await page.addInitScript(
    ({ selector, key, ctrlKey }) => {
      new MutationObserver((_, observer) => {
        if (!document.querySelector(selector)) return;

        observer.disconnect();
        document.body.dispatchEvent(new KeyboardEvent('keydown', { key, ctrlKey, bubbles: true }));
      }).observe(document, { childList: true, subtree: true });
    },
    { selector, key, ctrlKey },
  );
}

browserTest(
  'an empty cluster is explained, and failures are grouped with one action',
  async ({ tab, page, api, cluster }) => {
    // The worker suggests an edit for a connector that has never run, and this test is about the restart.
    await page.route(/\/overview(\?|$)/, async (route) => {
      const overview = await api.get<Overview>('/overview');
      const problems = overview.problems.map((problem) =>
        problem.health === 'failed' ? { ...problem, action: 'restart_failed' } : problem,
      );
      await route.fulfill({ json: { ...overview, problems } });
    });
    await tab.open();
    await page.getByRole('link', { name: 'Generate records' }).waitFor();
    await tab.screenshot('overview empty');
    await tab.assertAccessible();

    // A sink cannot open a file below another file, until that has become a directory.
    const directory = cluster.file('not-a-directory');
    await writeFile(directory, '');
    await api.produce('problems', ['{"schema":null,"payload":1}']);
    for (const name of ['broken-a', 'broken-b']) await api.put(name, fileSink('problems', `${directory}/out.txt`));
    const problems = page.getByRole('region', { name: 'Needs attention' });
    const restart = problems.getByRole('button', { name: 'Restart 2 failed tasks' });
    await restart.waitFor();
    assert.equal(await problems.getByRole('listitem').count(), 1);
    await problems.getByRole('link', { name: /not.a.directory/i }).click();
    await page.getByRole('button', { name: 'Same problem as broken-a' }).waitFor();

    await rm(directory);
    await mkdir(directory);
    await restart.click();
    await page.mouse.move(0, 0);
    await problems.waitFor({ state: 'detached' });
    await page.getByRole('button', { name: 'Clear the filter' }).click();
    await row(page, 'broken-b').getByText('Healthy').waitFor();
    await page.unrouteAll({ behavior: 'ignoreErrors' });
  },
);

browserTest('the table keeps its filter in the URL and its order under the pointer', async ({ tab, page, api }) => {
  await createSources({ api }, MARKUP, 'list-a', 'other');
  await tab.open();
  await waitForRows(page, MARKUP, 'list-a', 'other');
  await page.keyboard.press('/');
  await page.keyboard.type('LIST');
  await page.reload();
  await waitForRows(page, MARKUP, 'list-a');
  assert.equal(await page.locator('main img').count(), 0);

  await row(page, 'list-a').hover();
  await api.setState(MARKUP, 'pause');
  await row(page, MARKUP).getByText('Paused').waitFor();
  assert.equal(await listed(page), [MARKUP, 'list-a'].join());
  await page.mouse.move(0, 0);
  await waitForRows(page, 'list-a', MARKUP);

  await page.keyboard.press('Control+k');
  await page.getByRole('combobox').fill('img');
  await page.getByRole('option', { name: MARKUP }).waitFor();
  await tab.assertAccessible();
  await page.keyboard.press('Enter');
  await page.waitForURL((url) => url.hash === `#/connectors/${encodeURIComponent(MARKUP)}`);
});

browserTest('the shortcut for the filter works as soon as the filter is shown', async ({ tab, page, api }) => {
  await api.put('shortcut', templateSource('overview', 'users', 1));
  await pressWhenRendered(page, 'input[type=search]', '/');

  await tab.open();

  await page.getByRole('searchbox').and(page.locator(':focus')).waitFor();
});

browserTest('the shortcut for the palette works as soon as its button is shown', async ({ tab, page }) => {
  await pressWhenRendered(page, '[aria-keyshortcuts]', 'k', { ctrlKey: true });

  await tab.open();

  await page.getByRole('dialog', { name: 'Go to a connector' }).waitFor();
});

browserTest('bulk actions show their effect and follow the role', { user: 'shop-team' }, async ({ tab, page, api }) => {
  await createSources({ api }, 'shop-bulk-a', 'shop-bulk-b', 'web-bulk');
  await api.patch('shop-bulk-a', { 'api.password': 'do-not-export' });
  await tab.open();
  await page.getByLabel('Select all').check();
  const bar = page.getByRole('group', { name: 'Actions for the selected connectors' });
  const dialog = page.getByRole('dialog');
  await bar.getByRole('button', { name: 'Pause' }).click();
  await dialog.getByText('This leaves out web-bulk').waitFor();
  await dialog.getByLabel('Note for the history').fill('Wartung für eine Stunde');
  await dialog.getByRole('button', { name: 'Pause' }).click();
  await dialog.waitFor({ state: 'detached' });
  for (const name of ['shop-bulk-a', 'shop-bulk-b']) await row(page, name).getByText('Paused').waitFor();
  const { entries } = await api.get<HistoryPage>('/activity?action=paused&user=shop-team&limit=1');
  assert.equal(entries[0]?.note, 'Wartung für eine Stunde');

  // A row shows the requested state, but an export has the one that the connector reports.
  await waitFor('shop-bulk-a to pause', async () => {
    const { connector } = await api.get<ConnectorStatus>('/connectors/shop-bulk-a/status');
    return connector.state === 'PAUSED';
  });

  // The filter hides one of the selected connectors, which must then be left alone.
  await page.getByLabel('Select all').check();
  await page.getByRole('searchbox').fill('bulk-a');
  const [download] = await Promise.all([
    page.waitForEvent('download'),
    bar.getByRole('button', { name: 'Export' }).click(),
  ]);
  const [exported, ...others] = JSON.parse(await readFile(await download.path(), 'utf8'));
  assert.deepEqual([exported.config['api.password'], exported.initial_state, others], ['[hidden]', 'PAUSED', []]);

  await bar.getByLabel('More actions').press('Enter');
  await page.getByRole('menu').waitFor();
  await page.keyboard.press('End');
  await page.keyboard.press('Enter');
  await dialog.getByText('The dry run succeeded').waitFor();
  await tab.assertAccessible();
  assert.equal((await api.get<string[]>('/connectors')).length, 3);
  await dialog.getByRole('button', { name: 'Delete' }).click();
  await page.getByText('Deleted 1 connector.').waitFor();
  assert.deepEqual((await api.get<string[]>('/connectors')).sort(), ['shop-bulk-b', 'web-bulk']);
});
