import { serverNow, useCluster } from '../cluster/cluster';
import { formatAgo, formatDateTime } from '../format';

/** A relative time, with the exact time as its tooltip. It is updated with each poll of the cluster. */
export function Ago({ time }: { time: number | null | undefined }) {
  useCluster();
  return <span title={time == null ? undefined : formatDateTime(time)}>{formatAgo(time, serverNow())}</span>;
}
