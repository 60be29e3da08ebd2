import { classes } from '../components';
import { visible } from '../visible';

/** A row of terms and their values. Terms without a value are left out. */
export function Facts({ facts, class: extra }: { facts: Record<string, string | null | undefined>; class?: string }) {
  return (
    <dl class={classes('facts', extra)}>
      {Object.entries(facts).map(
        ([term, text]) =>
          text && (
            <div key={term}>
              <dt>{term}</dt>
              <dd>{visible(text)}</dd>
            </div>
          ),
      )}
    </dl>
  );
}
