// Shows the view that the URL names after its #, and signs people in and out.
import {get, post, Problem, reload, setSessionKey} from './api.js';
import {correlation} from './correlation.js';
import {fill, h, heading, note} from './dom.js';
import {group, groups} from './groups.js';
import {listener} from './listener.js';
import {listeners, status} from './status.js';
import {all, event, stream, streams} from './streams.js';

const views = new Map(Object.entries({status, streams, stream, all, event, correlation, groups, group, listeners, listener}));
const main = document.querySelector('main');
let leaving = new AbortController();

function signInForm(reason) {
  const status = h('p.error', {role: 'alert'});
  const submit = async event => {
    event.preventDefault();
    try {
      setSessionKey((await post('sign-in', Object.fromEntries(new FormData(event.target)))).key);
      await get('session', {}).catch(error => {
        throw error.kind !== 'login' ? error : new Problem('failed', 'The session cookie did not reach the server. Allow cookies for this site, and make sure that any proxy forwards them.');
      });
      reload();
    } catch (error) {
      fill(status, error.kind === 'login' ? 'Incorrect user name or password.' : error.message);
    }
  };
  return h('form.card.sign-in', {submit}, h('h1', null, 'Sign in'), h('p.muted', null, reason),
    h('label', null, 'User', h('input', {name: 'user', required: true, autocomplete: 'username', autocapitalize: 'off'})),
    h('label', null, 'Password', h('input', {name: 'password', type: 'password', autocomplete: 'current-password'})),
    status, h('button.primary', null, 'Sign in'));
}

function signIn() {
  leaving.abort();
  show(signInForm('Use your credentials for the server.'));
}

function showAccount(user) {
  const signOut = () => post('sign-out').catch(() => {}).then(() => { // without the key, the session is of no use
    setSessionKey('');
    reload();
  });
  fill(document.getElementById('account'), user && h('bdi', null, user),
    h('button.plain', {click: user ? signOut : signIn}, user ? 'Sign out' : 'Sign in'));
}

function failure(error, user) {
  if (!(error instanceof Problem)) console.error(error);
  switch (error.kind) {
    case 'login':
      showAccount('');
      return signInForm(user === '' ? 'Use your credentials for the server.' : 'Your session has ended.');
    case 'denied':
      return user ? [heading('', 'Access denied'), note(`The user ${user} is not allowed to see this.`)] : signInForm('Use your credentials for the server.');
    case 'deleted':
      return [heading('', 'Deleted'), note('This stream has been permanently deleted.')];
  }
  return [heading('', error.kind === 'missing' ? 'Not found' : 'Request failed'), note(error.message), h('button', {click: reload}, 'Retry')];
}

function show(content) {
  fill(main, content).ariaBusy = 'false';
  document.title = `${main.querySelector('h1').textContent} – eventstore`;
  scrollTo(0, 0);
  main.querySelector('[name=user], h1[tabindex]').focus({preventScroll: true}); // so that Tab goes on in the new view
  main.querySelector('.target')?.scrollIntoView({block: 'nearest'});
}

async function route() {
  leaving.abort();
  const {signal} = leaving = new AbortController();
  const [, path, search] = location.hash.match(/^#?([^?]*)\??(.*)$/s);
  const name = path || 'status';
  const section = {stream: 'streams', group: 'groups', listener: 'listeners'}[name] ?? name;
  for (const a of document.querySelectorAll('header nav a')) a.ariaCurrent = a.hash === '#' + section ? 'page' : null;
  main.ariaBusy = 'true';
  let user, content;
  try {
    const session = await get('session', {}, signal);
    fill(document.getElementById('server'), session.server);
    showAccount(user = session.user);
    if (!views.has(name)) throw new Problem('missing', `There is no view named ${name}.`);
    content = await views.get(name)(Object.fromEntries(new URLSearchParams(search)), signal, text => fill(main, note(text)));
  } catch (error) {
    if (!signal.aborted) content = failure(error, user);
  }
  if (!signal.aborted) show(content);
}

for (const type of ['hashchange', 'reload', 'storage']) addEventListener(type, route); // storage: another tab signs in or out
addEventListener('sign-in', signIn);
route();
