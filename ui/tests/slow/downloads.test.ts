import assert from 'node:assert/strict';
import { readFile } from 'node:fs/promises';
import type { Page } from 'playwright-core';
import { button, confirm, openTab, shows } from '../support/connector-view';
import { sqliteSink } from '../support/connectors';
import { browserTest } from '../support/test';

async function download(page: Page, label: string): Promise<{ name: string; text: string }> {
  const [file] = await Promise.all([page.waitForEvent('download'), button(page, label).click()]);
  return { name: file.suggestedFilename(), text: await readFile(await file.path(), 'utf8') };
}

browserTest('downloads and dry runs give an administrator no secret', async ({ tab, page, api, cluster }) => {
  const secrets = /plain-secret-value|secret-in-a-url/;
  const config = { ...sqliteSink('exported', cluster.file('exported.db')), name: 'exported' };
  const withSecrets = (password: string, inUrl: string) => ({
    ...config,
    'connection.password': password,
    'audit.url': `https://ann:${inUrl}@127.0.0.1/`,
  });
  await api.call('POST', '/topics', { name: 'exported' });
  await api.put('exported', withSecrets('plain-secret-value', 'secret-in-a-url'));
  await api.waitForHealth('exported', 'healthy');
  const expected = { name: 'exported', config: withSecrets('[hidden]', '[hidden]') };
  const traffic = tab.recordTraffic();

  await tab.open('#/connectors/exported/configuration');
  const configuration = await download(page, 'Download as JSON');
  assert.deepEqual([configuration.name, JSON.parse(configuration.text)], ['exported.json', expected]);

  await openTab(page, 'Logs');
  await shows(page.getByRole('log'), 'INFO');
  const log = await download(page, 'Download these lines');
  assert.equal(log.name, 'exported.log');
  assert.match(log.text, /^\d{4}-\S+Z INFO (connector|task 0) 127\.0\.0\.1:\d+ /m);
  assert.doesNotMatch(log.text, secrets);

  await tab.open('#/');
  const all = await download(page, 'Export');
  assert.deepEqual([all.name, JSON.parse(all.text)], ['connectors.json', [expected]]);

  await page.getByRole('checkbox', { name: 'Select exported' }).check();
  await button(page, 'More actions').click();
  await page.getByRole('menuitem', { name: 'Delete…' }).click();
  await confirm(page, 'Delete');
  assert.doesNotMatch(await traffic(), secrets);
});
