// tsc checks this file, and nothing runs it. It uses the installed declarations from CommonJS.
import { start, type State } from "goeventstore";

export async function use(): Promise<State> {
  await using server = await start({ cluster: 3, faults: true });
  // @ts-expect-error: an unknown option
  await start({ clusters: 3 });
  return await server.fault("/elect");
}
