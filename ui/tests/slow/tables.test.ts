import assert from 'node:assert/strict';
import type { TableView } from '../../src/api/types';
import { button, region, shows } from '../support/connector-view';
import { templateSource } from '../support/connectors';
import { PHONE } from '../support/tab';
import { browserTest } from '../support/test';

const NAME = 'shop.public.orders';
const STATEMENT = 'ALTER TABLE "public"."log" REPLICA IDENTITY FULL';

function table(name: string, fields: Partial<TableView> = {}): TableView {
  const absent = {
    topic: null,
    rows_total: null,
    problem: null,
    statement: null,
    setting: null,
    copy_requested_ms: null,
    verification: null,
  };
  return { name, state: 'streaming', rows_done: 1200, last_change_ms: Date.now(), marks: [], ...absent, ...fields };
}

const DIFFERS = { outcome: 'differs', rows: 9, missing: 2, extra: 0, changed: 1, undecided: 0 } as const;

const TABLES = [
  ...Array.from({ length: 997 }, (_, number) => table(`public.a${number}`)),
  table('public.users', { verification: { ...DIFFERS, time_ms: Date.now() }, copy_requested_ms: 1 }),
  table('public.events', { state: 'copying', rows_total: 4800 }),
  table('public.log', { state: 'not_captured', problem: 'it has no <b>key</b>', statement: STATEMENT }),
  table('public.orders', { marks: [{ difference: 'extra_rows', message: 'it was truncated', since_ms: Date.now() }] }),
];

browserTest(
  'a laptop shows the topic in the overview, and the troubled tables first',
  { viewport: { width: 1360, height: 900 } },
  async ({ tab, page, api }) => {
    await api.put(NAME, templateSource(NAME, 'users', 1));
    await api.waitForHealth(NAME, 'healthy');
    await page.route(/\/tables$/, (route) =>
      route.fulfill({ json: { tables: TABLES, time_ms: 0, missing: [], can_copy: true } }),
    );

    await tab.open();
    const topic = page.locator(`td span[title="${NAME}"]`);
    assert.ok(await topic.evaluate((span) => span.scrollWidth <= span.clientWidth), 'the topic should not be cut off');
    await tab.screenshot('overview laptop');

    await page.getByRole('link', { name: NAME, exact: true }).first().click();
    const card = region(page, 'Tables');
    await shows(card, /2 with a problem.*no <b>key<\/b>.*REPLICA IDENTITY FULL.*Extra rows.*1,200 \(25%\)/);
    await tab.assertAccessible();
    await tab.screenshot('tables');

    await button(card, 'Dismiss…').click();
    const dismissed = page.waitForResponse(/\/tables\/dismiss/);
    await button(page.getByRole('dialog'), 'Dismiss').click();
    const response = await dismissed;
    assert.equal(response.status(), 200);
    assert.deepEqual(response.request().postDataJSON(), { tables: ['public.orders'] });

    await shows(card, /2 missing, 1 changed.*Copy requested/);
    await page.route(/\/tables\/copy/, (route) => route.fulfill({ json: { tables: null, waiting: null } }));
    for (const [open, body] of [
      [() => button(card, 'Copy again…').first().click(), { tables: ['public.orders'] }],
      [() => button(card, 'Copy all again…').click(), {}],
      [() => page.goto(`${page.url()}?copy=all`), {}],
    ] as const) {
      await open();
      const requested = page.waitForRequest(/\/tables\/copy/);
      await button(page.getByRole('dialog'), 'Copy again').click();
      assert.deepEqual((await requested).postDataJSON(), body);
      await page.getByRole('dialog').waitFor({ state: 'hidden' });
    }

    await page.setViewportSize(PHONE);
    await tab.screenshot('tables phone');
    await card.getByLabel('Find a table').fill('a996');
    await shows(card, 'public.a996');
    await tab.assertFitsWidth();
  },
);
