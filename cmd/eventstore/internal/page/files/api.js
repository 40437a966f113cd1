// Calls the routes of the Go handler.
import {fill, query} from './dom.js';

// Problem is a failure that the handler has reported. kind is login, denied, missing, deleted or failed.
export class Problem extends Error {
  constructor(kind, message) {
    super(message);
    this.kind = kind;
  }
}

// The key of the session. A proxy can serve several pages below one origin.
const keyName = 'key' + location.pathname.slice(1);
export const sessionKey = () => localStorage.getItem(keyName);
export const setSessionKey = key => key ? localStorage.setItem(keyName, key) : localStorage.removeItem(keyName);

async function call(route, options) {
  const key = sessionKey();
  const reply = await fetch('api/' + route, {...options, headers: {'Eventstore-Page-Key': key ?? 'none'}}).catch(error => {
    throw options.signal?.aborted ? error : new Problem('failed', 'The web UI server is not responding.');
  });
  if (!reply.ok) {
    const isText = reply.headers.get('Content-Type')?.startsWith('text/plain'); // a proxy sends a page of HTML
    throw new Problem('failed', isText ? await reply.text() : `A proxy responded with status ${reply.status}.`);
  }
  if (reply.headers.get('Content-Type') !== 'application/json') return reply.blob();
  const result = await reply.json();
  if (result.problem === 'login' && key === sessionKey()) setSessionKey('');
  if (result.problem) throw new Problem(result.problem, result.message);
  return result;
}

export const get = (route, params, signal) => call(`${route}?${query(params)}`, {signal});
export const post = (route, params = {}) => call(route, {method: 'POST', body: query(params)});

// unless returns a handler for catch that turns these kinds of problems into a result such as {missing: true}.
export const unless = (...kinds) => error => {
  if (!kinds.includes(error.kind)) throw error;
  return {[error.kind]: true};
};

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
      fill(status, `Could not refresh: ${error.message}`);
    }
  }
}
