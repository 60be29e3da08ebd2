import assert from 'node:assert/strict';
import type { LoggerInfo } from '../../src/api/types';
import { templateSource } from '../support/connectors';
import { browserTest } from '../support/test';

browserTest('the cluster views show workers, log levels, activity and plugins', async ({ tab, page, api, cluster }) => {
  await api.put('activity-source', templateSource('activity', 'users', 1));
  await api.as('ci').patch('activity-source', { rate: '2' }, '<b>Faster</b>');
  await tab.open('#/workers');
  await page
    .getByRole('row')
    .filter({ hasText: cluster.worker(0).id })
    .getByText('Running')
    .waitFor();
  await page.getByRole('region', { name: 'Cluster checks' }).getByText('Internal topics').waitFor();
  await page.getByLabel('Logger', { exact: true }).fill('com.example');
  await page.getByRole('button', { name: 'Set level' }).click();
  await page.getByRole('row').filter({ hasText: 'com.example' }).getByRole('button', { name: 'DEBUG' }).waitFor();
  assert.equal((await api.get<LoggerInfo>('/admin/loggers/com.example')).level, 'DEBUG');

  await page.getByRole('link', { name: 'Activity' }).click();
  const entries = page.getByRole('row').filter({ hasText: 'activity-source' });
  await entries.filter({ hasText: '<b>Faster</b>' }).getByRole('link', { name: 'ci', exact: true }).click();
  await entries.filter({ hasText: 'Created' }).waitFor({ state: 'detached' });
  const link = await entries.getByRole('link', { name: 'activity-source' }).getAttribute('href');
  assert.equal(link, '#/connectors/activity-source/history?version=2');

  await page.getByRole('link', { name: 'Plugins' }).click();
  await page.getByRole('button', { name: /^Transformations/ }).click();
  await page.getByRole('searchbox').fill('mask value');
  await page.getByRole('link', { name: 'MaskField$Value' }).click();
  await page.getByRole('cell', { name: 'replacement', exact: true }).waitFor();
});

browserTest('the page keeps its data and disables writes while the worker is unreachable', async ({ tab, page }) => {
  tab.allow(/ERR_INTERNET_DISCONNECTED/);
  await tab.open();
  await page.getByText('Live', { exact: true }).waitFor();
  await page.getByRole('button', { name: 'Switch between light and dark' }).click();
  await page.reload();
  await page.getByText('No connectors yet').waitFor();
  assert.equal(await page.locator('html').getAttribute('data-theme'), 'dark');

  await page.context().setOffline(true);
  await page.getByRole('alert').getByText('The connection to the worker is lost').waitFor();
  assert.ok(await page.getByRole('button', { name: 'New connector' }).isDisabled());
  assert.ok(await page.getByText('No connectors yet').isVisible());
  await page.context().setOffline(false);
  await page.getByRole('link', { name: 'New connector' }).waitFor();
});
