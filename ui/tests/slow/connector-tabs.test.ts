import assert from 'node:assert/strict';
import { readFileSync, writeFileSync } from 'node:fs';
import { connectorPath } from '../support/api';
import { button, castingSink, confirm, openTab, pane, region, shows, showsHealth } from '../support/connector-view';
import { deadLetterQueue, fileSource } from '../support/connectors';
import { browserTest } from '../support/test';
import { waitFor } from '../support/wait';

const MARKUP = '<img src=x onerror=alert(1)>';
const SECRET = 'a-secret-of-the-sink';

browserTest(
  'the tap, dead letters and settings show exact text, and follow the role',
  async ({ tab, page, api, cluster, newTab }) => {
    const config = { ...castingSink('tapped', cluster.file('tapped')), ...deadLetterQueue('tapped.rejected') };
    await api.produce('tapped', [JSON.stringify({ n: `${MARKUP}\u202e` })]);
    await api.put('tapped', { ...config, remark: `${MARKUP}\u001b`, 'db.password': SECRET });
    await api.waitForHealth('tapped', 'dead_letters');

    await tab.open('#/connectors/tapped');
    await shows(region(page, 'Problem'), 'The transformation “cast” rejects');
    await shows(page.getByRole('list', { name: 'Samples' }), 'last rejected');
    await shows(pane(page, 'Rejected by cast'), 'cannot be cast');
    await shows(pane(page, 'Read from tapped'), `${MARKUP}\\u202e`);

    await api.produce('tapped', ['{"same":1,"n":"9007199254740993"}']);
    await shows(pane(page, 'After cast'), '9007199254740993');
    assert.deepEqual(await pane(page, 'Before cast').locator('mark').allInnerTexts(), ['"9007199254740993"']);
    assert.deepEqual(await pane(page, 'After cast').locator('mark').allInnerTexts(), ['9007199254740993']);
    await page.getByRole('list', { name: 'Samples' }).getByRole('button').first().press('ArrowDown');
    await pane(page, 'Rejected by cast').waitFor();
    await button(page, 'Go live').click();
    await pane(page, 'After cast').waitFor();

    await openTab(page, 'Dead letters');
    await shows(pane(page, 'Record of tapped'), `${MARKUP}\\u202e`);
    await button(page, 'Trial').click();
    await shows(page.getByRole('dialog'), '0 of 1 recent dead letter passes');
    await tab.assertAccessible();
    await page.keyboard.press('Escape');
    await openTab(page, 'Configuration');
    await shows(page.getByRole('row', { name: 'remark' }), `${MARKUP}\\u001b`);
    await shows(page.getByRole('row', { name: 'db.password' }), '[hidden]');

    const operator = await newTab({ user: 'oncall' });
    await operator.open('#/connectors/tapped');
    await shows(region(operator.page, 'Pipeline'), 'you do not have the records grant');
    await openTab(operator.page, 'Dead letters');
    await shows(region(operator.page, 'Dead letter'), 'you do not have the records grant');
    assert.ok(!(await operator.page.content()).includes('onerror'));
    assert.equal(await operator.page.getByText(/^(Edit|Replay…|Trial)$/).count(), 0);
    await button(operator.page, 'Pause').click();
    await showsHealth(page, 'Paused');
  },
);

browserTest(
  'a failed record is skipped after the records before it are written',
  async ({ tab, page, api, cluster }) => {
    const file = cluster.file('skipped');
    await api.produce('skipped', ['{"n":1}', '{"n":"bad"}', '{"n":3}']);
    await api.put('skipped', castingSink('skipped', file));
    await tab.open('#/connectors/skipped');
    await button(page, 'Show trace').click();
    await shows(pane(page, 'Trace'), 'cannot be cast');
    await page.getByRole('dialog').getByRole('link', { name: 'Show logs' }).click();
    await page.getByLabel('Level').selectOption('Errors');
    await shows(page.getByRole('log'), 'cannot be cast');
    assert.doesNotMatch(await page.getByRole('log').innerText(), /INFO/);

    await openTab(page, 'Offsets');
    await button(page, 'Skip the failed record…').click();
    await button(page, 'Find the bad record').click();
    await shows(page.getByRole('dialog'), /skipped-0 at offset 1: .*Skips up to 1 record,/);
    await tab.assertAccessible();
    await confirm(page, 'Skip record');
    await showsHealth(page, 'Healthy');
    await waitFor('the good records', () => readFileSync(file, 'utf8') === '{n=1}\n{n=3}\n');
    await shows(page.getByRole('table', { name: 'Savepoints' }), /auto-\d{8}-\d{6}/);
  },
);

browserTest('a 64-bit source offset is changed and restored without rounding', async ({ tab, page, api, cluster }) => {
  const file = cluster.file('exact');
  writeFileSync(file, 'line\n');
  await api.put('exact', fileSource('exact', file));
  const stored = async () => (await api.send('GET', connectorPath('exact', '/offsets'))).text();
  await waitFor('a commit', async () => (await stored()).includes('"position":5'));
  await api.setState('exact', 'stop');

  await tab.open('#/connectors/exact/offsets');
  await button(page, 'New savepoint…').click();
  await page.getByLabel('Name', { exact: true }).fill(`a/b ${MARKUP}`);
  await confirm(page, 'Make savepoint');
  await button(page, /^Change the offset of/).click();
  await page.getByLabel('New offset').fill('{"position": 9007199254740993}');
  await shows(page.getByRole('table', { name: 'Offset changes' }), '9007199254740993');
  assert.match(await stored(), /"position":5\b/);
  await confirm(page, 'Change offset');
  assert.match(await stored(), /"position":9007199254740993\b/);
  await shows(page.getByRole('table', { name: 'Offsets' }), '{"position":9007199254740993}');

  await button(page, `Restore a/b ${MARKUP}`).click();
  await confirm(page, 'Restore offsets');
  assert.match(await stored(), /"position":5\b/);
  await showsHealth(page, 'Stopped');
});

browserTest('a deleted connector is restored with its secret', async ({ tab, page, api, cluster }) => {
  tab.allowStatus(404);
  await tab.open('#/connectors/never-created');
  await page.getByText('This connector does not exist').waitFor();

  const config = { ...castingSink('restored', cluster.file('restored')), 'db.password': SECRET };
  await api.put('restored', config);
  await tab.open('#/connectors/restored/configuration');
  await button(page, 'More actions').click();
  await page.getByRole('menuitem', { name: 'Delete…' }).click();
  await shows(page.getByRole('dialog'), 'offsets and savepoints are kept');
  await page.getByLabel('Note for the history').fill(MARKUP);
  await confirm(page, 'Delete');
  await shows(page.getByRole('list', { name: 'History entries' }), `ops deleted the connector${MARKUP}`);

  await region(page, 'Restore version 1').getByLabel('db.password').fill('a-new-secret');
  await tab.assertAccessible();
  await tab.screenshot('connector deleted');
  await button(page, 'Restore').click();
  await region(page, 'Pipeline').waitFor();
  assert.deepEqual(await api.config('restored'), { ...config, name: 'restored', 'db.password': 'a-new-secret' });
});
