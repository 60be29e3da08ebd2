import assert from 'node:assert/strict';
import type { Page } from 'playwright-core';
import type { HistoryPage } from '../../src/api/types';
import { button, confirm, region, shows, showsHealth } from '../support/connector-view';
import { field, fill, saveButton, testResults, waitForConnectorView, waitForFocus } from '../support/form';
import { type Postgres, startPostgres } from '../support/postgres';
import { LOOPBACK } from '../support/process';
import { browserTest } from '../support/test';
import { waitFor } from '../support/wait';

/** The quickstart's converters, which lose schemas. */
const cluster = { roles: true, settings: { 'value.converter': 'org.apache.kafka.connect.storage.StringConverter' } };

async function openForm(page: Page, search: string, job: string): Promise<void> {
  await page.getByRole('navigation', { name: 'Main' }).getByRole('link', { name: 'Connectors' }).click();
  await page.getByRole('link', { name: 'New connector' }).click();
  await page.getByRole('searchbox', { name: 'Find a plugin' }).fill(search);
  await page.getByRole('link', { name: job }).click();
}

const goTo = (page: Page, setting: string) => button(testResults(page), `Go to ${setting}`).first();

async function createSource(page: Page, postgres: Postgres): Promise<void> {
  await openForm(page, 'cdc', 'PostgreSQL CDC source');
  await fill(page, {
    name: 'staff-source',
    'database.hostname': LOOPBACK,
    'database.port': String(postgres.port),
    'database.dbname': 'hr',
    'database.user': 'ann',
    'database.password': 'mistyped',
    'topic.prefix': 'hr',
    'table.include.list': 'staff',
  });
  await shows(region(page, 'Suggested settings'), /provide\.positions/);
  await button(region(page, 'Suggested settings'), 'Use these settings').click();

  await saveButton(page).click();
  await goTo(page, 'database.password').click();
  await waitForFocus(page, 'database.password');

  // Once the login works, one test finds all that is left.
  await fill(page, { 'database.password': 'secret' });
  await saveButton(page).click();
  await shows(testResults(page), /REPLICATION/);
  await goTo(page, 'table.include.list').waitFor();

  await fill(page, { 'table.include.list': 'public.staff' });
  await postgres.sql('hr', 'ALTER ROLE ann REPLICATION');
  await saveButton(page).click();
  await waitForConnectorView(page, 'staff-source');
  await showsHealth(page, 'Healthy');
}

async function createSink(page: Page, postgres: Postgres): Promise<void> {
  await openForm(page, 'postgres', 'JDBC sink');
  await button(field(page, 'topics'), 'All tables of staff-source').click();
  await fill(page, {
    name: 'staff-sink',
    'connection.url': `jdbc:postgresql://${LOOPBACK}:${postgres.port}/reports`,
    'connection.user': 'ann',
    'connection.password': 'secret',
  });
  await button(region(page, 'Suggested settings'), 'Use these settings').click();

  await saveButton(page).click();
  await shows(testResults(page), /GRANT CREATE/);
  await postgres.sql('reports', 'GRANT CREATE ON SCHEMA public TO ann', 'GRANT CREATE ON DATABASE reports TO ann');
  await saveButton(page).click();
  await waitForConnectorView(page, 'staff-sink');
}

browserTest(
  'CDC to a JDBC sink is built without a failed save',
  { cluster, user: 'ci' },
  async ({ tab, page, api }) => {
    const postgres = await startPostgres();
    try {
      await postgres.sql(
        'postgres',
        "CREATE ROLE ann LOGIN PASSWORD 'secret'",
        'CREATE DATABASE hr OWNER ann',
        'CREATE DATABASE reports',
      );
      await postgres.sql('reports', 'REVOKE CREATE ON SCHEMA public FROM PUBLIC');
      await postgres.sql(
        'hr',
        'SET ROLE ann',
        'CREATE TABLE staff (id int PRIMARY KEY, name text)',
        "INSERT INTO staff VALUES (1, 'Ada'), (2, 'Bo')",
      );

      await tab.open();
      await createSource(page, postgres);
      await createSink(page, postgres);

      const copy = () => postgres.sql('reports', 'SELECT id, name FROM hr_public_staff ORDER BY id').catch(String);
      await waitFor('the snapshot to be copied', async () => (await copy()) === '1|Ada\n2|Bo');
      await postgres.sql('hr', "UPDATE staff SET name = 'Cy' WHERE id = 2", 'DELETE FROM staff WHERE id = 1');
      await waitFor('the changes to be copied', async () => (await copy()) === '2|Cy');

      const { entries } = await api.get<HistoryPage>('/activity?action=created&action=changed&action=failed');
      assert.deepEqual(
        entries.map(({ action }) => action),
        ['created', 'created'],
      );
    } finally {
      await postgres.stop();
    }
  },
);

browserTest('one form copies a database, and a deletion drops its slot', { cluster: {} }, async ({ tab, page }) => {
  const postgres = await startPostgres();
  try {
    await postgres.sql(
      'postgres',
      "CREATE ROLE ann LOGIN SUPERUSER PASSWORD 'secret'",
      'CREATE DATABASE hr',
      'CREATE DATABASE reports',
    );
    await postgres.sql('hr', 'CREATE TABLE staff (id int PRIMARY KEY)', 'INSERT INTO staff VALUES (7)');

    await tab.open('#/replicate');
    for (const [end, database] of Object.entries({ Source: 'hr', Target: 'reports' })) {
      await page.getByLabel(`${end} URL`).fill(`postgres://ann@${LOOPBACK}:${postgres.port}/${database}`);
      await page.getByLabel(`${end} password`).fill('secret');
    }
    await button(page, 'Test both databases').click();
    await shows(region(page, 'Plan'), /Will create.*The replication slot/);
    await button(page, 'Start the copy').click();

    const copy = () => postgres.sql('reports', 'SELECT id FROM staff').catch(String);
    await waitFor('the row to be copied', async () => (await copy()) === '7');

    tab.allowStatus(404);
    await page.getByRole('link', { name: 'hr-source' }).click();
    await button(page, 'More actions').click();
    await page.getByRole('menuitem', { name: 'Delete…' }).click();
    await page.getByLabel('Also drop').check();
    await confirm(page, 'Delete');

    const slots = () => postgres.sql('hr', 'SELECT count(*) FROM pg_replication_slots');
    await waitFor('the slot to be dropped', async () => (await slots()) === '0');
  } finally {
    await postgres.stop();
  }
});
