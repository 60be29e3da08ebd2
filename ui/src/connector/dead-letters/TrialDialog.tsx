import { useState } from 'preact/hooks';
import { useLoad } from '../../api/hooks';
import { Button, Dialog, Effects, Loaded } from '../../components';
import { TraceView } from '../../records/TraceView';
import type { DialogProps } from '../connector';
import { trialEffect, tryDeadLetters } from './trial';

/** Shows what the current configuration would do with the newest dead letters. */
export function TrialDialog({ connector, onClose }: DialogProps) {
  const trial = useLoad((signal) => tryDeadLetters(connector.name, signal), []);
  const [index, setIndex] = useState(0);
  const results = trial.data?.results ?? [];
  const trace = results[index];
  const step = (by: number) => () => setIndex((index + by + results.length) % results.length);
  const footer = results.length > 1 && (
    <span class="row muted">
      <Button small icon="left" label="Previous record" onClick={step(-1)} />
      <span role="status">
        Record {index + 1} of {results.length}
      </span>
      <Button small icon="right" label="Next record" onClick={step(1)} />
    </span>
  );
  return (
    <Dialog title="Trial of the newest dead letters" wide footer={footer} onClose={onClose}>
      <Loaded resource={trial}>
        {() => (
          <Effects
            effects={[
              trialEffect(trial, 'the current converters and transformations'),
              {
                kind: 'info',
                text: 'Nothing was written, so the target system may still reject a record that passes.',
              },
            ]}
          />
        )}
      </Loaded>
      {trace && <TraceView trace={trace} />}
    </Dialog>
  );
}
