// The buttons that control both connectors of a copy.

import { useState } from 'preact/hooks';
import { useAction } from '../api/hooks';
import { Button, toast } from '../components';
import { isIdle } from '../connector/connector';
import { forEachConnector, REQUESTS } from '../overview/bulk';
import { ChangeCopyDialog } from './ChangeCopyDialog';
import type { CopyProps } from './copy';

export function CopyActions({ copy, onEnd }: CopyProps & { onEnd(): void }) {
  const { name, source, sink } = copy;
  const [isChanging, setChanging] = useState(false);
  const isPaused = isIdle(source) || isIdle(sink);

  const toggle = useAction(async () => {
    const request = isPaused ? REQUESTS.resume : REQUESTS.pause;
    await forEachConnector([source.name, sink.name], (connector) => request(connector, {})).finally(copy.reload);

    toast(`${isPaused ? 'Resumed' : 'Paused'} the copy ${name}.`);
  });
  if (!copy.canOperate) return null;

  return (
    <>
      <Button write icon={isPaused ? 'play' : 'pause'} busy={toggle.busy} onClick={() => toggle.run()}>
        {isPaused ? 'Resume' : 'Pause'}
      </Button>
      {copy.canEdit && (
        <>
          <Button write icon="edit" onClick={() => setChanging(true)}>
            Change…
          </Button>
          <Button write icon="trash" onClick={onEnd}>
            End…
          </Button>
        </>
      )}
      {isChanging && <ChangeCopyDialog copy={copy} onClose={() => setChanging(false)} />}
    </>
  );
}
