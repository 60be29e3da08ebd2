import assert from 'node:assert/strict';
import { existsSync } from 'node:fs';
import type { Page } from 'playwright-core';
import type { TableList, Verification } from '../../src/api/types';
import { button, confirm, region, shows, showsHealth } from '../support/connector-view';
import { INJECTED } from '../support/every-view';
import { type Postgres, startPostgres } from '../support/postgres';
import { LOOPBACK } from '../support/process';
import { DESKTOP, PHONE, type Tab } from '../support/tab';
import { browserTest, type Fixture } from '../support/test';
import { waitFor } from '../support/wait';

const PASSWORD = 'password-of-ann';
const MARKUP = '<b class=injected>x</b>';
const LOG_IDENTITY = "SELECT relreplident FROM pg_class WHERE relname = 'log'";

interface CopyFixture extends Fixture {
  postgres: Postgres;
}

/** Declares a test with the source database `shop` and the empty target `reports`. */
function copyTest(name: string, body: (fixture: CopyFixture) => Promise<void>): void {
  browserTest(name, { cluster: { roles: true }, user: 'shop-team' }, async (fixture) => {
    const postgres = await startPostgres();
    try {
      await postgres.sql(
        'postgres',
        `CREATE ROLE ann LOGIN REPLICATION PASSWORD '${PASSWORD}'`,
        'CREATE DATABASE shop OWNER ann',
        'CREATE DATABASE reports OWNER ann',
      );
      await postgres.sql(
        'shop',
        'SET ROLE ann',
        'CREATE TABLE users (id int PRIMARY KEY, name text, secret text)',
        'CREATE INDEX users_by_name ON users (name)',
        "INSERT INTO users VALUES (1, 'Ada', 'a'), (2, 'Bo', 'b')",
        'CREATE TABLE orders (id int PRIMARY KEY); INSERT INTO orders VALUES (7)',
        "CREATE TABLE log (line text); INSERT INTO log VALUES ('first')",
        `CREATE TABLE "${MARKUP}" (id text PRIMARY KEY); INSERT INTO "${MARKUP}" VALUES ('${MARKUP}')`,
      );

      // A copy has no verification at first.
      fixture.tab.allowStatus(404);
      await body({ ...fixture, postgres });
    } finally {
      await postgres.stop();
    }
  });
}

const input = (page: Page, name: string) => page.getByRole('textbox', { name, exact: true });

async function targetHas(postgres: Postgres, query: string, expected: string): Promise<void> {
  let actual = '';
  await waitFor(query, async () => {
    actual = await postgres.sql('reports', query).catch(String);
    return actual === expected;
  }).catch(() => assert.equal(actual, expected, query));
}

async function inspect(tab: Tab, name: string): Promise<void> {
  assert.equal(await tab.page.locator(INJECTED).count(), 0, `markup was interpreted in ${name}`);
  await tab.assertAccessible();
  await tab.screenshot(`copy ${name}`);

  await tab.page.setViewportSize(PHONE);
  await tab.screenshot(`copy ${name} phone`);
  await tab.assertFitsWidth();
  await tab.page.setViewportSize(DESKTOP);
}

async function openForm({ tab, page, postgres }: CopyFixture): Promise<void> {
  await tab.open();
  await page.getByRole('link', { name: 'Copy a database' }).click();

  for (const [end, database] of Object.entries({ Source: 'shop', Target: 'reports' })) {
    await page.getByLabel(`${end} URL`).fill(`postgres://ann@${LOOPBACK}:${postgres.port}/${database}`);
    await page.getByLabel(`${end} password`).fill(PASSWORD);
  }
}

async function propose(page: Page, field: string, value: string): Promise<void> {
  await input(page, field).fill(value);
  assert.ok(await button(page, 'Apply').isDisabled(), 'the difference must be shown first');

  await page.keyboard.press('Enter');
}

async function verify(page: Page, result: string | RegExp): Promise<void> {
  await shows(region(page, 'Age'), 'Caught up');
  await button(page, 'Verify').click();
  await shows(region(page, 'Verification'), result);
}

copyTest('a new user creates a copy, adds a table, excludes a column, verifies it and ends it', async (fixture) => {
  const { tab, page, api, postgres } = fixture;

  await openForm(fixture);
  await input(page, 'Tables').fill('users, log');
  await button(page, 'Test both databases').click();
  await shows(region(page, 'Plan'), /Permits.*replica identit/i);
  await inspect(tab, 'form');

  await button(page, 'Start the copy').click();
  await shows(page.getByRole('main'), 'Database copy · Private topics');
  await targetHas(postgres, 'TABLE users ORDER BY id', '1|Ada|a\n2|Bo|b');
  await targetHas(postgres, 'TABLE log', 'first');
  await targetHas(postgres, "SELECT to_regclass('orders') IS NULL", 't');
  assert.equal(await postgres.sql('shop', LOG_IDENTITY), 'f');

  const traffic = tab.recordTraffic();
  await button(page, 'Change…').click();
  await propose(page, 'Add tables', 'orders');
  await shows(region(page, 'Plan'), /Difference.*orders/);
  await confirm(page, 'Apply');
  await targetHas(postgres, 'TABLE orders', '7');

  await button(page, 'Change…').click();
  await propose(page, 'Excluded columns', 'users.mistyped');
  await shows(region(page, 'Plan'), /A check has failed.*mistyped/);
  assert.ok(await button(page, 'Apply').isDisabled());

  await propose(page, 'Excluded columns', 'users.secret');
  await shows(region(page, 'Plan'), /Review the plan.*Removes or reveals data.*secret/);
  await inspect(tab, 'change');
  await confirm(page, 'Apply');
  await targetHas(postgres, 'TABLE users ORDER BY id', '1|Ada\n2|Bo');

  await verify(page, '3 tables are equal');
  await showsHealth(page, 'Healthy');
  await shows(region(page, 'Tables'), /public\.orders.*Equal/);
  await inspect(tab, 'page');

  await button(page, 'End…').click();
  await shows(page.getByRole('dialog'), /replication slot.*replica identit/);
  await inspect(tab, 'end');
  await confirm(page, 'End the copy');
  await shows(page.getByRole('main'), 'No connectors yet');

  assert.deepEqual(await api.get('/connectors'), []);
  assert.equal(await postgres.sql('shop', 'SELECT count(*) FROM pg_replication_slots', LOG_IDENTITY), '0\nd');
  assert.equal(await postgres.sql('reports', 'TABLE orders'), '7');
  assert.ok(!(await traffic()).includes(PASSWORD));
});

copyTest('an editor copies a database to Iceberg, but only into an allowed directory', async (fixture) => {
  const { tab, page, cluster } = fixture;
  tab.allowStatus(403);

  await openForm(fixture);
  await page.getByLabel('Target URL').fill(`iceberg:${cluster.file('../lake')}`);
  await button(page, 'Test both databases').click();
  await shows(page.getByRole('main'), /iceberg\.catalog\.warehouse.* needs the role admin/);

  await page.getByLabel('Target URL').fill(`iceberg:${cluster.file('lake')}`);
  await input(page, 'Target schema').fill('raw');
  await button(page, 'Test both databases').click();
  await shows(region(page, 'Plan'), 'each missing namespace and table');
  await inspect(tab, 'iceberg form');

  await button(page, 'Start the copy').click();
  await verify(page, '4 tables are equal');
  await shows(page.getByRole('main'), `iceberg:${cluster.file('lake')}`);
  await inspect(tab, 'iceberg page');

  await button(page, 'End…').click();
  await confirm(page, 'End the copy');
  await shows(page.getByRole('main'), 'No connectors yet');
  assert.ok(existsSync(cluster.file('lake/raw/users/metadata/version-hint.text')));
});

async function checkRoles({ newTab }: CopyFixture): Promise<void> {
  for (const [user, expected] of [
    ['viewer', []],
    ['oncall', ['Pause', 'Verify']],
  ] as const) {
    const tab = await newTab({ user });
    await tab.open('#/copies/shop');
    await shows(region(tab.page, 'Verification'), '2 tables differ');
    await shows(region(tab.page, 'Tables'), MARKUP);

    const main = tab.page.getByRole('main');
    assert.deepEqual(await main.getByRole('button').allInnerTexts(), expected, user);
    assert.doesNotMatch(await main.innerText(), /id=2/, user);
    await tab.page.goto('about:blank');
  }
}

/** Multiplies the worker's responses, and holds a verification halfway. */
async function checkManyTables({ tab, page, api }: CopyFixture): Promise<void> {
  const list = await api.get<TableList>('/replications/shop/tables');
  const latest = await api.get<Verification>('/connectors/shop-sink/verification');
  const names = Array.from({ length: 5000 }, (_, number) => `public.t${number}`);

  const listed = names.map((name) => ({ ...list.tables.at(-1), name }));
  await page.route(/\/tables$/, (route) => route.fulfill({ json: { ...list, tables: listed } }));

  const tables = names.map((name, at) => ({
    ...latest.tables[0],
    name,
    extra: 1,
    outcome: at < 2500 ? 'differs' : 'pending',
  }));
  let state = 'running';
  await page.route(/\/verification$/, (route) => {
    if (route.request().method() === 'DELETE') state = 'cancelled';
    return route.fulfill({ json: { ...latest, state, equal: false, tables } });
  });

  await page.reload();
  await shows(region(page, 'Verification'), /Compared 2,500 of 5,000 tables.*Show 100 of 2,488 more/s);
  await shows(region(page, 'Tables'), '5,000 tables');
  assert.ok((await page.locator('main *').count()) < 1000);
  await inspect(tab, 'many tables');

  await page.getByLabel('Find a table').fill('t4999');
  await shows(region(page, 'Tables'), 'public.t4999');
  await button(page, 'Cancel').click();
  await shows(region(page, 'Verification'), 'was cancelled');
}

copyTest('a prepared copy is repaired, paused and given a permission on its page', async (fixture) => {
  const { tab, page, api, postgres } = fixture;

  await postgres.sql('shop', 'DROP TABLE log');
  await openForm(fixture);
  await page.getByLabel('Drop in the target').uncheck();
  await page.getByLabel('Private topics').uncheck();
  await page.getByLabel('Prepare the schema').check();
  await input(page, 'Name').fill('shop');
  await page.keyboard.press('Enter');
  await button(page, 'Start the copy').click();
  await shows(page.getByRole('main'), 'Change events');

  for (const end of ['Source', 'Target']) {
    await region(page, end).getByRole('link').click();
    await page.getByRole('link', { name: 'Part of the copy shop' }).click();
  }
  await tab.open('#/');
  await shows(region(page, 'Database copies'), 'Healthy');
  await inspect(tab, 'overview');
  await region(page, 'Database copies').getByRole('link', { name: 'shop' }).click();

  await shows(region(page, 'Age'), 'Caught up');
  await postgres.sql('reports', "UPDATE users SET name = 'Cy' WHERE id = 2", `DELETE FROM "${MARKUP}"`);
  await verify(page, /2 tables differ.*id=2 \(changed\)/s);
  await showsHealth(page, 'At risk');
  await inspect(tab, 'differences');
  await checkRoles(fixture);

  const users = page.getByRole('row', { name: 'public.users' });
  await button(users, 'Dismiss…').click();
  await confirm(page, 'Dismiss');
  await button(users, 'Dismiss…').waitFor({ state: 'detached' });

  await button(page, 'Repair…').click();
  await confirm(page, 'Repair');
  await shows(region(page, 'Verification'), '2 tables are equal');
  await targetHas(postgres, `SELECT name FROM users, "${MARKUP}" WHERE users.id = 2`, 'Bo');

  await postgres.sql('reports', 'UPDATE orders SET id = 8');
  await button(page.getByRole('row', { name: 'public.orders' }), 'Copy again…').click();
  await confirm(page, 'Copy again');
  await targetHas(postgres, 'TABLE orders', '7');

  await button(page, 'Pause').click();
  for (const connector of ['shop-source', 'shop-sink']) await api.waitForHealth(connector, 'paused');
  await button(page, 'Resume').click();

  await button(page, 'Change…').click();
  await page.getByLabel('Drop in the target').check();
  await propose(page, 'Masked columns', 'users.secret');
  await shows(region(page, 'Plan'), 'Permits');
  await confirm(page, 'Apply');
  await targetHas(postgres, "SELECT count(*) FROM users WHERE secret LIKE '*%'", '2');

  await postgres.sql('shop', 'SET ROLE ann', 'CREATE UNLOGGED TABLE cache (id int PRIMARY KEY)');
  const cache = page.getByRole('row', { name: 'public.cache' });
  await shows(cache, /Unsupported.*unlogged/i);
  assert.equal(await button(cache, 'Copy again…').count(), 0);

  await checkManyTables(fixture);

  await api.call('DELETE', '/connectors/shop-sink');
  await shows(page.getByRole('main'), 'The connector shop-sink does not exist');
  await button(page, 'End…').click();
  await page.getByLabel('Also remove').uncheck();
  await confirm(page, 'End the copy');

  assert.deepEqual(await api.get('/connectors'), []);
  assert.equal(await postgres.sql('shop', 'SELECT count(*) FROM pg_replication_slots'), '1');
});
