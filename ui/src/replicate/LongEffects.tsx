import { useState } from 'preact/hooks';
import { Button, type Effect, Effects } from '../components';
import { formatCount } from '../format';

const FIRST_ITEMS = 12;
const MORE_ITEMS = 100;

/** A list that can have an item for each table. */
export function LongEffects({ effects }: { effects: readonly Effect[] }) {
  const [limit, setLimit] = useState(FIRST_ITEMS);
  const hidden = effects.length - limit;

  return (
    <div class="long-effects">
      <Effects effects={effects.slice(0, limit)} />
      {hidden > 0 && (
        <Button small onClick={() => setLimit(limit + MORE_ITEMS)}>
          Show {hidden > MORE_ITEMS && `${MORE_ITEMS} of `}
          {formatCount(hidden)} more
        </Button>
      )}
    </div>
  );
}
