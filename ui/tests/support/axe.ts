import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { createRequire } from 'node:module';
import type axe from 'axe-core';
import type { Page } from 'playwright-core';

type WindowWithAxe = typeof globalThis & { axe: typeof axe };

/** The only rules whose outcome depends on the theme. */
const COLOR_RULES = ['color-contrast', 'link-in-text-block'];

/** Fails if axe finds a serious or critical violation in the present view, in the light or the dark theme. */
export async function assertAccessible(page: Page): Promise<void> {
  // Unlike a script element, an evaluation is not subject to the content security policy.
  if (!(await page.evaluate(() => 'axe' in globalThis))) {
    await page.evaluate(readFileSync(createRequire(import.meta.url).resolve('axe-core/axe.min.js'), 'utf8'));
  }
  const violations = [...(await findViolations(page, 'light')), ...(await findViolations(page, 'dark', COLOR_RULES))];
  assert.ok(violations.length === 0, `axe found violations at ${page.url()}:\n${violations.join('\n')}`);
}

function findViolations(page: Page, theme: string, rules?: string[]): Promise<string[]> {
  return page.evaluate(
    async ({ theme, rules }) => {
      const { dataset } = document.documentElement;
      const chosenTheme = dataset.theme;
      dataset.theme = theme;
      const { violations } = await (globalThis as WindowWithAxe).axe.run({
        preload: false,
        resultTypes: ['violations'],
        ...(rules && { runOnly: rules }),
      });
      if (chosenTheme) dataset.theme = chosenTheme;
      else delete dataset.theme;
      return violations
        .filter(({ impact }) => impact === 'serious' || impact === 'critical')
        .flatMap(({ id, nodes }) => nodes.map((node) => `${theme}: ${id} at ${node.html}\n${node.failureSummary}`));
    },
    { theme, rules },
  );
}
