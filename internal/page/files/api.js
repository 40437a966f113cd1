// Calls the routes of the Go handler.
import {fill, query} from './dom.js';

// Problem is a failure that the handler has reported. kind is login, denied, missing, deleted or failed.
export class Problem extends Error {
  constructor(kind, message) {
    super(message);
    this.kind = kind;
  }
}

async function call(route, options) {
  const key = localStorage.getItem('key');
  const reply = await fetch('api/' + route, {...options, headers: {'Eventstore-Page-Key': key ?? 'none'}}).catch(error => {
    throw options.signal?.aborted ? error : new Problem('failed', 'The program that serves this page does not reply.');
  });
  if (!reply.ok) throw new Problem('failed', await reply.text());
  if (reply.headers.get('Content-Type') !== 'application/json') return reply.blob();
  const result = await reply.json();
  if (result.problem === 'login' && key === localStorage.getItem('key')) localStorage.removeItem('key');
  if (result.problem) throw new Problem(result.problem, result.message);
  return result;
}

export const get = (route, params, signal) => call(`${route}?${query(params)}`, {signal});
export const post = (route, params = {}) => call(route, {method: 'POST', body: query(params)});

// reload shows the view of the present URL again.
export const reload = () => dispatchEvent(new Event('reload'));

// repeat calls step after each pause until the signal ends, but not while the tab is hidden. It shows failures in status.
export async function repeat(pause, signal, status, step) {
  for (;;) {
    await new Promise(resolve => setTimeout(resolve, pause));
    if (signal.aborted) return;
    if (document.hidden) continue;
    try {
      await step();
      fill(status);
    } catch (error) {
      if (signal.aborted) return;
      if (['login', 'denied', 'deleted'].includes(error.kind)) return reload();
      fill(status, `Not up to date: ${error.message}`);
    }
  }
}
