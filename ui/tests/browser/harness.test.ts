// The other tests pass only if the harness finds nothing wrong, so these check that it notices what it should.
import assert from 'node:assert/strict';
import { browserTest } from '../support/test';
import { waitFor } from '../support/wait';

browserTest('the harness notices errors, policy violations and inaccessible controls', async ({ tab, page }) => {
  await tab.open();
  await page.evaluate(() => {
    const [script, button] = [document.createElement('script'), document.createElement('button')];
    script.textContent = 'document.title = "ran"';
    document.body.append(script, button);
    console.error('logged');
    setTimeout(() => {
      throw new Error('thrown');
    });
  });
  const expected = [/violation of script-src/, /^console: logged/, /^exception: Error: thrown/];
  await waitFor('all problems', () =>
    expected.every((pattern) => tab.unexpectedProblems().some((problem) => pattern.test(problem))),
  );
  assert.notEqual(await page.title(), 'ran');
  await assert.rejects(tab.assertAccessible(), /button-name/);
  for (const pattern of [...expected, /Content Security Policy/]) tab.allow(pattern);
});
